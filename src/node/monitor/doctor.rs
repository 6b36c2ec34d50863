//! A node's report about itself and its machine. The node only measures; `meshstore doctor` evaluates the report.

use std::{collections::BTreeMap, time::Duration};

use futures_util::future::join_all;
use meshstore_api::proto::v1::{ExamineResponse, RoundTrip};
use meshstore_platform::{
    config::{Address, Cluster, Config},
    net,
    security::Security,
};
use meshstore_raft::types::{Member, NodeId};
use tokio::time::Instant;

use crate::Node;

/// How many times each member is probed. The quickest response counts, since the first may wait for a connection.
const ROUNDS: usize = 3;

/// The parts of the configuration that `meshstore doctor` checks.
pub(crate) struct DoctorConfig {
    settings: BTreeMap<String, String>,
    /// The addresses for which the certificate of this node must be valid.
    tls_addresses: Vec<Address>,
}

impl DoctorConfig {
    pub(crate) fn new(config: &Config) -> Self {
        Self { settings: settings(&config.cluster), tls_addresses: config.tls_addresses() }
    }
}

impl Node {
    /// Measures the round trips to the other members, and reports them with the node's clock, disk, limits and settings.
    pub async fn examine(&self) -> ExamineResponse {
        let machine_clock = &self.shared.environment.clock;
        let received_at_ms = machine_clock.wall_ms();
        let others = self.shared.consensus.members().all.into_iter().filter(|(id, _)| *id != self.id());
        let round_trips = join_all(others.map(|(id, member)| self.round_trip(id, member))).await;
        let key_problem = self.key_problem().await.unwrap_or_default();
        let syncs = self.log_syncs();
        let config = &self.shared.doctor_config;
        ExamineResponse {
            received_at_ms,
            round_trips,
            key_problem,
            syncs: syncs.count(),
            sync_median_us: microseconds(syncs.quantile(50)),
            sync_p99_us: microseconds(syncs.quantile(99)),
            open_files_limit: net::file_limit(),
            not_ready: self.check_ready().err().unwrap_or_default(),
            settings: config.settings.clone().into_iter().collect(),
            certificate_expires_at_ms: self.certificate_expires_at_ms(),
            session_checks_off: false,
            tls: self.shared.environment.net.security().map(|security| security.report(&config.tls_addresses)),
            shed_writes: self.shared.measures.shedding.recent().into_iter().collect(),
            answered_at_ms: machine_clock.wall_ms(),
        }
    }

    /// How this node authenticates its callers; `None` without TLS.
    pub fn security(&self) -> Option<&Security> {
        self.shared.environment.net.security()
    }

    /// When this node's certificate expires, in milliseconds since 1970; `None` without TLS.
    pub fn certificate_expires_at_ms(&self) -> Option<u64> {
        self.shared.environment.net.certificate_expires_at_ms()
    }

    /// By when that certificate should be replaced, in milliseconds since 1970; `None` without TLS.
    pub fn certificate_renew_by_ms(&self) -> Option<u64> {
        self.shared.environment.net.security().map(|security| security.renew_by_ms())
    }

    async fn round_trip(&self, node_id: NodeId, member: Member) -> RoundTrip {
        let mut fastest = Duration::MAX;
        for _ in 0..ROUNDS {
            let began = Instant::now();
            match self.identify_member(node_id, &member).await {
                Ok(_) => fastest = fastest.min(began.elapsed()),
                Err(problem) => return RoundTrip { node_id, problem, ..RoundTrip::default() },
            }
        }
        // Certificates and host names are checked only when a connection opens, and the connection that was just timed may
        // be months old. So a new one is opened.
        let reconnect_problem = self.identify_at(&member.peer_address).await.err().unwrap_or_default();
        RoundTrip { node_id, microseconds: microseconds(fastest), problem: String::new(), reconnect_problem }
    }
}

fn microseconds(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

/// The settings that must be equal on all nodes, by their names in `cluster.toml`.
fn settings(Cluster { raft, audit, backup, .. }: &Cluster) -> BTreeMap<String, String> {
    let ms = |time: Duration| time.as_millis().to_string();
    let all = [
        ("heartbeat_ms", ms(raft.heartbeat)),
        ("election_min_ms", ms(raft.election_min)),
        ("election_max_ms", ms(raft.election_max)),
        ("lease_reads", raft.lease_reads.to_string()),
        ("check_entries", raft.check_entries.to_string()),
        ("[audit] on", audit.on.to_string()),
        ("[audit] keep_days", (audit.keep_ms / 86_400_000).to_string()),
        ("[backup]", if backup.is_some() { "present" } else { "missing" }.to_owned()),
    ];
    all.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
}
