//! Keeps an engine present: joins, renews the lease, and joins again.
//!
//! Unlike a [`LeaseHandle`](crate::LeaseHandle), it gives up a presence only when the store says that it has ended. No
//! presence expires while the store has no leader, and the fence protects against a presence that has ended unnoticed.
//! The store also decides whether joining again would displace a successor, in the transaction that joins.

use std::time::Duration;

use meshstore_api::{
    Error, Result,
    model::{lease::Fence, millis},
    proto::{
        convert::{expected, list, presence::link_reports},
        v1,
    },
};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    Service, StopReason,
    control::{Activity, Control, is_ownership_lost},
    declarations::Declared,
};
use crate::{EngineBuilder, Mailbox, transport::endpoints::Preference};

/// Engines that have lost their presences together join again within this time.
const REJOIN_JITTER: Duration = Duration::from_secs(1);
/// The longest time between two renewals, which is also how late an engine may notice an outage.
const MAX_RENEWAL_INTERVAL: Duration = Duration::from_secs(10);

/// One presence of an engine.
#[derive(Clone, Debug)]
pub(super) struct Joined {
    /// The mailbox, with the presence's fence and lease.
    pub(super) mailbox: Mailbox,
    pub(super) lease: u64,
    pub(super) fence: Fence,
    pub(super) mesh_id: String,
    pub(super) node_id: String,
    /// The first revision after the store was last restored; 0 if it never was.
    pub(super) restored_at_revision: u64,
}

impl Joined {
    pub(super) async fn advertise(&self, services: &[Service]) -> Result<()> {
        let Self { mailbox, fence, .. } = self;
        let services = list::convert(services.to_vec());
        let request = v1::AdvertiseRequest { attempt: None, node: mailbox.name().into(), token: fence.token, services };
        mailbox.client.write(request).await.map(drop)
    }
}

/// The joins of one run.
pub(super) struct Membership<'a> {
    control: &'a Control,
    builder: &'a EngineBuilder,
    /// The fields that all join requests share.
    template: v1::StartEngineRequest,
    started_at: Instant,
}

impl<'a> Membership<'a> {
    /// The caller sets `has_handler` and `assume_links` in `template`; the other shared fields are filled in here.
    pub(super) fn new(control: &'a Control, builder: &'a EngineBuilder, template: v1::StartEngineRequest) -> Self {
        let template = v1::StartEngineRequest {
            mesh: builder.presence.mesh.clone(),
            ttl_ms: millis(builder.presence.ttl).max(1),
            instance: control.client.shared.trace_ids.next().max(1),
            ..template
        };
        Self { control, builder, template, started_at: Instant::now() }
    }

    /// Tries once to join. On failure, returns `None` after ending the run or pausing, depending on the error.
    pub(super) async fn join(
        &self,
        previous: Option<&Joined>,
        declared: &Declared,
        keeps_graph: bool,
    ) -> Option<Joined> {
        let control = self.control;
        let join = self.try_join(previous, declared, keeps_graph);
        match control.monitor(Activity::Membership, Duration::ZERO, join).await {
            Ok(joined) => return Some(joined),
            Err(Error::Fenced { .. }) => control.end(Ok(StopReason::Replaced)),
            Err(Error::NotFound { .. }) if previous.is_some() => control.end(Ok(StopReason::Evicted)),
            Err(error) => control.fail(Activity::Membership, error).await,
        }
        None
    }

    async fn try_join(&self, previous: Option<&Joined>, declared: &Declared, keeps_graph: bool) -> Result<Joined> {
        let EngineBuilder { presence, claim_time } = self.builder;
        let client = &self.control.client;
        let start = |node| async move {
            let request = v1::StartEngineRequest {
                node,
                state_json: declared.state_json.clone(),
                running_ms: millis(self.started_at.elapsed()),
                previous_token: previous.map_or(0, |previous| previous.fence.token),
                node_id: previous.map(|previous| previous.node_id.clone()).unwrap_or_default(),
                links: link_reports(declared.links.clone()),
                services: list::convert(declared.services.clone()),
                keeps_graph,
                ..self.template.clone()
            };
            client.execute(request).await
        };
        let (address, response) = match previous.map(|previous| previous.mailbox.name().to_owned()) {
            Some(address) => (address.clone(), start(address).await?),
            None => presence.join_under_either_address(start).await?,
        };
        let v1::JoinPresenceResponse { lease, fence, mesh_id, node_id, restored_at_revision, .. } = response;
        let v1::Fence { lock, token } = expected("fence", fence)?;
        let fence = Fence { lock, token };
        let mailbox = client.with_fence(fence.clone()).mailbox(address).of_engine(&presence.mesh, lease, *claim_time);
        Ok(Joined { mailbox, lease, fence, mesh_id, node_id, restored_at_revision })
    }

    /// Renews a lease until the store says that it has ended, or that it was restored. The lease may have been in the backup, but later
    /// declarations were not, so the engine must join again.
    pub(super) async fn renew(&self, joined: &Joined) {
        let control = self.control;
        let interval = (self.builder.presence.ttl / 3).min(MAX_RENEWAL_INTERVAL);
        // The first renewal comes early, at a random time: the lease may have started long before the join response
        // arrived. This also spreads out the renewals of engines that join together.
        let mut due_at = Instant::now() + control.client.shared.jitter.spread(interval / 2) - interval / 2;
        loop {
            sleep_until(due_at).await;
            let sent_at = Instant::now();
            let request = v1::KeepAliveRequest { ids: vec![joined.lease] };
            let renewal = control.client.call_until(sent_at + 2 * interval, Preference::Leader, request);
            match control.monitor(Activity::Membership, Duration::ZERO, renewal).await {
                Ok(response) if response.restored_at_revision > joined.fence.token => return,
                Ok(_) => {
                    control.succeed(Activity::Membership);
                    due_at = sent_at + interval;
                }
                Err(error) if is_ownership_lost(&error) => return,
                Err(error) => {
                    control.degrade(Activity::Membership, error.to_string());
                    due_at = sent_at + interval / 3;
                }
            }
        }
    }

    /// Waits for a random time before the next join.
    pub(super) async fn wait_before_rejoin(&self) {
        self.control.degrade(Activity::Membership, "the presence has ended".into());
        sleep(self.control.client.shared.jitter.spread(REJOIN_JITTER) - REJOIN_JITTER).await;
    }
}
