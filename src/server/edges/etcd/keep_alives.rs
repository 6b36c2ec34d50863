//! The stream `LeaseKeepAlive`. The keep-alives that have arrived are renewed together, in one transaction.

use std::{iter, time::Duration};

use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use meshstore_api::limits;
use meshstore_etcd::wire;
use prost::Message;
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use super::{
    Messages,
    caller::{Caller, decode},
};

/// The least time between two rounds, if the first has renewed several leases. A client sends its keep-alives one by one, so a
/// round without a pause would find only a few.
const ROUND_INTERVAL: Duration = Duration::from_millis(20);

/// The state of a stream between two rounds.
struct Rounds {
    caller: Caller,
    /// The ids of the requests that have arrived, as many at once as one transaction can renew.
    arrivals: stream::BoxStream<'static, Vec<Result<i64, Status>>>,
    /// What was taken from `arrivals`, and has no response yet.
    waiting: Vec<Result<i64, Status>>,
    next_at: Option<Instant>,
}

/// One response for each request, in their order.
pub(super) fn responses(caller: Caller, requests: Messages) -> Messages {
    let ids = requests.map(|request| decode(request?).map(|request: wire::LeaseKeepAliveRequest| request.id));
    let rounds =
        Rounds { caller, arrivals: ids.ready_chunks(limits::LEASES).boxed(), waiting: Vec::new(), next_at: None };
    let rounds = stream::try_unfold(rounds, async |mut rounds| {
        Ok::<_, Status>(rounds.next().await?.map(|responses| (stream::iter(responses).map(Ok), rounds)))
    });
    rounds.try_flatten().map_ok(|response| response.encode_to_vec().into()).boxed()
}

impl Rounds {
    /// Renews what has arrived. `None` at the end of the requests.
    async fn next(&mut self) -> Result<Option<Vec<wire::LeaseKeepAliveResponse>>, Status> {
        if self.waiting.is_empty() {
            if let Some(next_at) = self.next_at {
                sleep_until(next_at).await;
            }
            self.waiting = self.arrivals.next().await.unwrap_or_default();
        }
        let Some((first, others)) = self.waiting.split_first() else { return Ok(None) };
        let more_ids: Vec<i64> = others.iter().map_while(|id| id.as_ref().ok().copied()).collect();
        self.next_at = (!more_ids.is_empty()).then(|| Instant::now() + ROUND_INTERVAL);
        let request = wire::KeepAlives { id: first.clone()?, more_ids };
        let kept = self.caller.keep_alive(&request).await?;
        let renewed = iter::once((request.id, kept.ttl)).chain(request.more_ids.into_iter().zip(kept.more_ttls));
        let responses: Vec<_> =
            renewed.map(|(id, ttl)| wire::LeaseKeepAliveResponse { header: kept.header, id, ttl }).collect();
        self.waiting.drain(..responses.len());
        Ok(Some(responses))
    }
}
