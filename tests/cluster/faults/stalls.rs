//! Nodes that run but make no progress, because a sync of the disk or an apply does not return; and callers that exceed their
//! limit meanwhile. The nodes run in the test's process, so that the tests can block these operations.

use std::{
    io,
    path::Path,
    sync::{Arc, Condvar, Mutex, PoisonError},
    time::Duration,
};

use meshstore::{
    Error,
    proto::v1::{
        GetStateRequest, PutStateRequest, StatusRequest, cluster_client::ClusterClient, mesh_client::MeshClient,
    },
};
use meshstore_api::error::Cause;
use meshstore_api::model::Position;
use meshstore_core::Commit;
use meshstore_platform::{
    Environment,
    config::{Config, Flags},
    disk::{Disk, File, OpenMode},
};
use meshstore_raft::state_machine::Observer;
use meshstore_server as server;
use meshstore_test_support::processes::{Cluster, Settings, binary, http_get, until};
use tokio::{
    runtime::{Builder, Handle, Runtime},
    sync::oneshot,
    task::{JoinHandle, JoinSet},
};

use crate::cluster::monitoring::health::{ServingStatus, channel, health};

/// Blocks callers of `pass` while it is shut.
#[derive(Clone, Default)]
struct Gate(Arc<(Mutex<bool>, Condvar)>);

impl Gate {
    fn set(&self, shut: bool) {
        *self.0.0.lock().unwrap_or_else(PoisonError::into_inner) = shut;
        self.0.1.notify_all();
    }

    fn pass(&self) {
        let shut = self.0.0.lock().unwrap_or_else(PoisonError::into_inner);
        drop(self.0.1.wait_while(shut, |shut| *shut).unwrap_or_else(PoisonError::into_inner));
    }
}

/// Opens the gate when it is dropped. Otherwise the blocked threads would prevent a failed test from ending.
struct OpenOnDrop(Gate);

impl Drop for OpenOnDrop {
    fn drop(&mut self) {
        self.0.set(false);
    }
}

/// A disk that blocks syncs of the log while the gate is shut.
struct HangingDisk {
    inner: Arc<dyn Disk>,
    gate: Gate,
}

struct HangingFile {
    inner: Box<dyn File>,
    gate: Option<Gate>,
}

impl Disk for HangingDisk {
    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.create_dir_all(path)
    }

    fn open(&self, path: &Path, mode: OpenMode) -> io::Result<Box<dyn File>> {
        let of_log = path.components().any(|part| part.as_os_str() == "mesh_consensus_log");
        let gate = of_log.then(|| self.gate.clone());
        Ok(Box::new(HangingFile { inner: self.inner.open(path, mode)?, gate }))
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.inner.list(path)
    }

    fn exists(&self, path: &Path) -> io::Result<bool> {
        self.inner.exists(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.inner.rename(from, to)
    }

    fn remove_file(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_file(path)
    }

    fn remove_dir_all(&self, path: &Path) -> io::Result<()> {
        self.inner.remove_dir_all(path)
    }

    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.inner.sync_dir(path)
    }

    fn available_bytes(&self, path: &Path) -> io::Result<u64> {
        self.inner.available_bytes(path)
    }
}

impl File for HangingFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        self.inner.read_at(buffer, offset)
    }

    fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.inner.write_all_at(bytes, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.inner.set_len(len)
    }

    fn sync(&self) -> io::Result<()> {
        if let Some(gate) = &self.gate {
            gate.pass();
        }
        self.inner.sync()
    }

    fn try_lock(&self) -> io::Result<bool> {
        self.inner.try_lock()
    }
}

/// Blocks apply while the gate is shut.
struct StalledApply(Gate);

impl Observer for StalledApply {
    fn committed(&self, _: Position, _: &[Commit]) {
        self.0.pass();
    }
}

/// A cluster whose node 1 runs in this process.
pub struct InProcess {
    pub cluster: Cluster,
    stop: oneshot::Sender<()>,
    serving: JoinHandle<()>,
    /// Raft has its own runtime, as in a real node, so that blocked threads stop nothing else.
    raft: Runtime,
}

impl InProcess {
    /// Starts a cluster of one node, and waits until it is ready.
    async fn start(environment: Environment, observer: Option<Arc<dyn Observer>>, settings: Settings) -> Self {
        Self::start_in(Cluster::new(1, settings), environment, observer).await
    }

    /// Starts node 1 of a cluster whose other nodes run, and waits until it is ready.
    pub async fn start_in(cluster: Cluster, environment: Environment, observer: Option<Arc<dyn Observer>>) -> Self {
        let node = &cluster.nodes[0];
        let flags = Flags { node: Some(1), data_dir: Some(node.data.clone()), ..Flags::default() };
        let config = Config::load(&node.toml, &flags).unwrap();
        let (stop, stopped) = oneshot::channel::<()>();
        let raft = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let handle = raft.handle().clone();
        let stopped = async move { drop(stopped.await) };
        let serving = tokio::spawn(async move {
            server::serve(environment, config, observer, handle, stopped).await.unwrap();
        });
        let inside = Self { cluster, stop, serving, raft };
        inside.wait_for_readyz(200, "ready").await;
        inside
    }

    /// Waits until `/readyz` returns this status code and reason.
    async fn wait_for_readyz(&self, code: u16, reason: &str) {
        let node = &self.cluster.nodes[0];
        let has_reason = async || {
            let reply = http_get(&node.http, "/readyz").await?;
            (reply.0 == code && reply.1.contains(reason)).then_some(())
        };
        until(&format!("/readyz to say {code}, {reason}"), has_reason).await;
        let status = if code == 200 { ServingStatus::Serving } else { ServingStatus::NotServing };
        let agrees = async || health(&node.client, "").await.filter(|health| *health == status);
        until("gRPC's health service to say the same", agrees).await;
        assert_eq!(http_get(&node.http, "/livez").await.map(|(code, _)| code), Some(200), "it lives");
    }

    pub async fn stop(self) {
        drop(self.stop);
        self.serving.await.unwrap();
        self.raft.shutdown_background();
    }
}

/// Blocks a write with the gate: the node must report `reason`, and be ready again after the gate is opened.
async fn assert_stall_reported(inside: InProcess, gate: &Gate, reason: &str) {
    let client = inside.cluster.client();
    client.state().put("before", "1").await.unwrap();
    gate.set(true);
    let write = tokio::spawn({
        let client = client.clone();
        async move { client.state().put("meanwhile", "2").await }
    });
    inside.wait_for_readyz(503, reason).await;
    // These calls wait for apply. They must not block the threads that serve health checks.
    let mut asking = JoinSet::new();
    for _ in 0..Handle::current().metrics().num_workers() {
        let cluster = inside.cluster.client().cluster();
        let http = inside.cluster.nodes[0].http.clone();
        asking.spawn(async move { drop(tokio::join!(cluster.status(false), http_get(&http, "/metrics"))) });
        inside.wait_for_readyz(503, reason).await;
    }
    gate.set(false);
    asking.join_all().await;
    write.await.unwrap().unwrap();
    inside.wait_for_readyz(200, "ready").await;
    drop(client);
    inside.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_a_stalled_disk_sync() {
    let gate = Gate::default();
    let _opens = OpenOnDrop(gate.clone());
    let real = Environment::real();
    let disk = Arc::new(HangingDisk { inner: real.disk.clone(), gate: gate.clone() });
    let inside = InProcess::start(Environment { disk, ..real }, None, Settings::default()).await;
    assert_stall_reported(inside, &gate, "the disk does not respond").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_write_waits_for_a_quorum_that_is_silent_for_a_while() {
    // Writes wait until the silence has lasted four times `election_max_ms`, which leaves a busy machine enough time.
    let options = ["--nodes=2", "--set=raft.election_min_ms=1000", "--set=raft.election_max_ms=4000"];
    let cluster = meshstore::testing::Cluster::start_binary(binary(), options);
    let client = cluster.client();
    client.state().put("before", "1").await.unwrap();
    let leader = cluster.endpoints().swap_remove(cluster.leader() as usize - 1);

    cluster.partition("leader");
    let in_the_log = put_once(&leader, "in the log", 60);
    let misses_quorum = async || {
        let status = ClusterClient::new(channel(&leader)).status(StatusRequest::default()).await.ok()?;
        status.get_ref().without_quorum.then_some(())
    };
    until("the leader to miss its quorum", misses_quorum).await;
    let patient = put_once(&leader, "patient", 60);
    let refused = put_once(&leader, "impatient", 4).await.unwrap().unwrap_err();
    assert!(matches!(refused, Error::Unavailable { cause: Cause::NoQuorum, .. }), "{refused}");
    cluster.heal();

    in_the_log.await.unwrap().unwrap();
    patient.await.unwrap().unwrap();
    assert!(matches!(client.state().get("impatient").await, Err(Error::NotFound { .. })));
}

/// Starts a put that is not retried.
fn put_once(address: &str, key: &str, seconds: u64) -> JoinHandle<Result<(), Error>> {
    let mut put = tonic::Request::new(PutStateRequest { key: key.into(), ..Default::default() });
    put.set_timeout(Duration::from_secs(seconds));
    let mut mesh = MeshClient::new(channel(address));
    tokio::spawn(async move { mesh.put_state(put).await.map(drop).map_err(Error::from) })
}

#[tokio::test(flavor = "multi_thread")]
async fn a_leader_whose_disk_hangs_is_replaced() {
    let gate = Gate::default();
    let real = Environment::real();
    let disk = Arc::new(HangingDisk { inner: real.disk.clone(), gate: gate.clone() });
    let _opens = OpenOnDrop(gate.clone());
    let mut cluster = Cluster::new(3, Settings { storage: "", raft: "" });
    cluster.node(2).start();
    cluster.node(3).start();
    let inside = InProcess::start_in(cluster, Environment { disk, ..real }, None).await;
    let client = inside.cluster.client();
    client.state().put("before", "1").await.unwrap();
    until("node 1 to lead", async || client.cluster().transfer_leadership(1).await.ok()).await;

    gate.set(true);
    let blocked = put_once(&inside.cluster.nodes[0].client, "blocked", 300);
    let other = &inside.cluster.nodes[1];
    let is_replaced = async || other.status(false).await.filter(|status| status.leader_id > 1);
    until("another node to lead", is_replaced).await;
    other.pinned().state().put("after", "1").await.unwrap();
    let outcome = blocked.await.unwrap();
    assert!(!matches!(outcome, Err(Error::DeadlineExceeded { .. })), "its caller was kept waiting");
    gate.set(false);
    drop(client);
    inside.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_reports_a_stalled_apply() {
    let gate = Gate::default();
    let _opens = OpenOnDrop(gate.clone());
    let observer = Arc::new(StalledApply(gate.clone()));
    let inside = InProcess::start(Environment::real(), Some(observer), Settings::default()).await;
    assert_stall_reported(inside, &gate, "applying the log is stuck: nothing was applied for").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_caller_with_too_many_calls_in_flight_gets_a_retry_after() {
    let gate = Gate::default();
    let _opens = OpenOnDrop(gate.clone());
    let observer = Arc::new(StalledApply(gate.clone()));
    let settings = Settings { storage: "", raft: "[limits]\ncalls_per_principal = 1\n" };
    let inside = InProcess::start(Environment::real(), Some(observer), settings).await;
    let client = MeshClient::new(channel(&inside.cluster.nodes[0].client));
    let put = PutStateRequest { key: "key".into(), value: "value".into(), ..Default::default() };
    let get = async || {
        client.clone().get_state(GetStateRequest { key: "key".into(), ..Default::default() }).await.map_err(Error::from)
    };
    gate.set(true);
    let writer = client.clone();
    let waits = tokio::spawn(until("the write", async move || {
        match writer.clone().put_state(put.clone()).await.map_err(Error::from) {
            Ok(_) => Some(()),
            // A concurrent read has taken the only slot.
            Err(Error::ResourceExhausted { .. }) => None,
            Err(error) => panic!("{error}"),
        }
    }));
    let refused = until("a second call to be refused", async || {
        get().await.err().filter(|error| matches!(error, Error::ResourceExhausted { .. }))
    })
    .await;
    assert!(
        matches!(refused, Error::ResourceExhausted { cause: Cause::Overloaded, retry_after_ms: 100, .. }),
        "{refused}"
    );
    gate.set(false);
    waits.await.unwrap();
    until("a place", async || get().await.ok()).await;
    inside.stop().await;
}
