//! An attempt to take a lock leaves nothing behind if it does not succeed, whatever the reason.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

use meshstore_api::{
    Error,
    error::Cause,
    proto::v1::{self, lease_server::Lease, lock_server::Lock},
};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::network::{Action, Network, Node};

const LEASE: u64 = 7;

/// The calls that taking a lock made, in order.
fn received(network: &Network) -> Vec<&'static str> {
    network.received().iter().map(|call| call.method).filter(|method| *method != "open").collect()
}

#[tokio::test(start_paused = true)]
async fn a_failed_acquire_revokes_its_lease_before_it_returns() {
    for (action, immediate) in [
        (Action::Hang, false),
        (
            Action::Fail(Error::DeadlineExceeded {
                cause: Cause::Other,
                deadline_ms: 1,
                waiting_for: "".into(),
                may_have_applied: false,
            }),
            false,
        ),
        (Action::Fail(Error::PermissionDenied("no".into())), true),
    ] {
        let network = Network::with(1, 1);
        let client = network.client(&[1]).connect().await.unwrap();
        let lock = client.lock("name");
        network.script(1, [Action::Respond(1), action]);
        let late = lock.acquire(Duration::from_millis(50)).await.unwrap_err();
        assert_eq!(matches!(late, Error::PermissionDenied(_)), immediate, "{late}");
        assert_eq!(matches!(late, Error::DeadlineExceeded { may_have_applied: false, .. }), !immediate, "{late}");
        let calls = received(&network);
        assert_eq!((calls[0], *calls.last().unwrap()), ("grant", "revoke"), "{calls:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_unresponsive_store_is_not_mistaken_for_another_holder() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    network.script(1, [Action::Hang]);
    let error = client.lock("name").acquire(Duration::from_millis(50)).await.unwrap_err();
    assert!(matches!(error, Error::DeadlineExceeded { may_have_applied: false, .. }), "{error}");
    assert_ne!(error.cause(), meshstore_api::error::Cause::LockHeld);
}

#[tokio::test(start_paused = true)]
async fn a_failed_try_acquire_revokes_its_lease() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    network.script(1, [Action::Respond(1), Action::Fail(Error::PermissionDenied("no".into()))]);
    assert!(client.lock("name").try_acquire().await.is_err());
    assert_eq!(received(&network), ["grant", "acquire", "revoke"]);
}

#[tokio::test(start_paused = true)]
async fn a_slow_renewal_is_not_retried_while_its_node_is_leader() {
    let network = Network::with(3, 1);
    let client = network.client(&[1, 2, 3]).connect().await.unwrap();
    let lease = client.leases().grant(Duration::from_secs(12)).await.unwrap();
    network.script(1, [Action::Delay(Duration::from_millis(3_500))]);
    // The clock is paused, so this only advances it: past the slow renewal at 4 s, to just before the next is due.
    tokio::time::sleep(Duration::from_millis(7_900)).await;
    assert_eq!(received(&network), ["grant", "keep alive"]);
    tokio::time::sleep(Duration::from_secs(20)).await;
    assert!(!lease.is_lost());
}

/// While a machine is suspended its timers stop, but leases keep expiring.
#[tokio::test(start_paused = true)]
async fn a_lease_that_expired_during_suspension_is_lost() {
    let network = Network::with(1, 1);
    let slept_s = Arc::new(AtomicU64::new(0));
    let slept = Arc::clone(&slept_s);
    let started = Instant::now();
    let clock = move || started.elapsed() + Duration::from_secs(slept.load(Relaxed));
    let client = network.client(&[1]).clock(clock).connect().await.unwrap();
    let lease = client.leases().grant(Duration::from_secs(10)).await.unwrap();
    slept_s.store(5, Relaxed);
    assert!(!lease.is_lost(), "it lives for ten seconds");
    slept_s.store(3_600, Relaxed);
    assert!(lease.is_lost());
    lease.lost().await;
    assert!(!received(&network).contains(&"keep alive"), "a lease that was told to be lost is not kept alive");
    assert!(lease.is_lost(), "it does not live again");
}

#[tonic::async_trait]
impl Lease for Node {
    async fn grant(&self, request: Request<v1::GrantLeaseRequest>) -> Result<Response<v1::GrantLeaseResponse>, Status> {
        let revision = self.run_script("grant", request.metadata(), request.get_ref().attempt).await?;
        Ok(Response::new(v1::GrantLeaseResponse { revision, leader_id: 1, id: LEASE }))
    }

    async fn keep_alive(
        &self,
        request: Request<v1::KeepAliveRequest>,
    ) -> Result<Response<v1::KeepAliveResponse>, Status> {
        self.run_script("keep alive", request.metadata(), None).await?;
        let kept = request.get_ref().ids.iter().map(|id| v1::KeptLease { id: *id, ttl_ms: 10_000 }).collect();
        Ok(Response::new(v1::KeepAliveResponse { revision: 1, leader_id: 1, kept, ..Default::default() }))
    }

    async fn revoke(&self, request: Request<v1::RevokeLeaseRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        self.write("revoke", request.metadata(), request.get_ref().attempt).await
    }

    async fn show(&self, _: Request<v1::ShowLeaseRequest>) -> Result<Response<v1::ShowLeaseResponse>, Status> {
        Err(Status::unimplemented("show"))
    }

    async fn list(&self, _: Request<v1::ListLeasesRequest>) -> Result<Response<v1::ListLeasesResponse>, Status> {
        Err(Status::unimplemented("list"))
    }
}

#[tonic::async_trait]
impl Lock for Node {
    /// Another client holds the lock, unless the script says otherwise.
    async fn acquire(
        &self,
        request: Request<v1::AcquireLockRequest>,
    ) -> Result<Response<v1::AcquireLockResponse>, Status> {
        let revision = self.run_script("acquire", request.metadata(), None).await?;
        // A real node waits for a while before it responds.
        tokio::time::sleep(Duration::from_millis(20)).await;
        Ok(Response::new(v1::AcquireLockResponse { revision, node_id: 1, token: 0 }))
    }

    async fn release(&self, _: Request<v1::ReleaseLockRequest>) -> Result<Response<v1::WriteResponse>, Status> {
        Err(Status::unimplemented("release"))
    }

    async fn show(&self, _: Request<v1::ShowLockRequest>) -> Result<Response<v1::ShowLockResponse>, Status> {
        Err(Status::unimplemented("show"))
    }

    async fn observe(&self, _: Request<v1::ObserveLockRequest>) -> Result<Response<v1::ShowLockResponse>, Status> {
        Err(Status::unimplemented("observe"))
    }
}
