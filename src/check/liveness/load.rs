//! The load of a liveness phase: rounds of one large value, many overwrites, and one large deletion. The live data never grows
//! beyond that of one round. Every write is idempotent, and is repeated until it commits.

use std::{cell::Cell, time::Duration};

use bytes::Bytes;
use meshstore_client::{Set, Value};
use meshstore_etcd::wire::{
    CompactionRequest, DeleteRangeRequest, DeleteRangeResponse, PutRequest, RequestOp, TxnRequest, path,
};
use prost::Message;
use rand::{Rng as _, SeedableRng as _, rngs::StdRng};
use tokio::time::{Instant, sleep_until, timeout};
use tonic::{Request, Status, client::Grpc, transport::Channel};
use tonic_prost::ProstCodec;

use super::{LOAD_TIME, Phase, retry};

/// Close to the maximum size of a value.
pub(super) const LARGE_VALUE_BYTES: usize = 900 << 10;
const VALUE_BYTES: usize = 128 << 10;
/// The size of each value that the large deletion removes.
const SMALL_VALUE_BYTES: usize = 500;
/// The maximum number of operations in an etcd transaction.
const TRANSACTION_KEYS: u64 = 128;
const NAMESPACE: &str = "liveness-load";
/// The keys of the large deletion begin with this, and sort before [`DELETED_RANGE_END`].
const DELETED_PREFIX: &str = "liveness/";
const DELETED_RANGE_END: &str = "liveness0";
/// Timeout of one attempt through etcd's API. These calls bypass the client, so they have no automatic failover.
const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(5);

/// The size and rate of the write load.
#[derive(Clone, Copy, Debug)]
pub struct Load {
    /// The size of the values that each round overwrites, besides the large one.
    pub overwritten_bytes: u64,
    /// How many keys each round writes, and then deletes in one revision.
    pub deleted_keys: u64,
    /// The load ends when it has written this much.
    pub total_bytes: u64,
    /// The maximum average write rate. After a stall the load catches up in a burst.
    pub bytes_per_second: u64,
}

impl Load {
    /// Whether this many bytes are enough to distinguish growth from the fluctuation of a few rounds.
    pub(super) fn shows_growth(&self, written: u64) -> bool {
        let round = LARGE_VALUE_BYTES as u64 + self.overwritten_bytes + self.deleted_keys * SMALL_VALUE_BYTES as u64;
        written >= self.total_bytes.max(8 * round)
    }
}

pub(super) struct Writer<'a> {
    phase: &'a Phase,
    /// How long a write may take, with all its attempts.
    limit: Duration,
    written: &'a Cell<u64>,
    started_at: Instant,
    /// Bytes that do not compress.
    random_bytes: Bytes,
    channels: Vec<Channel>,
    attempts: Cell<usize>,
}

impl<'a> Writer<'a> {
    pub(super) fn new(phase: &'a Phase, limit: Duration, written: &'a Cell<u64>) -> Self {
        let mut random_bytes = vec![0; LARGE_VALUE_BYTES];
        StdRng::seed_from_u64(0).fill_bytes(&mut random_bytes);
        let channels = phase.healthy.iter().map(|endpoint| (phase.channel)(endpoint)).collect();
        Self {
            phase,
            limit,
            written,
            started_at: Instant::now(),
            random_bytes: random_bytes.into(),
            channels,
            attempts: Cell::new(0),
        }
    }

    /// Errors: a write has not committed in time.
    pub(super) async fn run(&self) -> Result<(), String> {
        let Load { overwritten_bytes, total_bytes, .. } = self.phase.load;
        while self.written.get() < total_bytes && self.started_at.elapsed() < LOAD_TIME {
            self.set("large", LARGE_VALUE_BYTES).await?;
            for number in 0..overwritten_bytes / VALUE_BYTES as u64 {
                self.set(&number.to_string(), VALUE_BYTES).await?;
            }
            self.fill_and_delete().await?;
        }
        Ok(())
    }

    async fn set(&self, key: &str, bytes: usize) -> Result<(), String> {
        let kv = self.phase.client.clone().with_deadline(self.limit).kv(NAMESPACE);
        let set = async || kv.set(Set::new(key, Value::Bytes(self.random_bytes.slice(..bytes)))).await;
        retry(&format!("a value of {} KiB has not committed", bytes >> 10), self.limit, set).await?;
        self.pace(bytes as u64).await;
        Ok(())
    }

    /// Writes many keys and deletes them. Uses etcd's API, the only one in which a single call deletes any number of
    /// individual keys.
    async fn fill_and_delete(&self) -> Result<(), String> {
        let put = |number: u64| {
            let offset = number as usize * SMALL_VALUE_BYTES % (LARGE_VALUE_BYTES - SMALL_VALUE_BYTES);
            let value = self.random_bytes.slice(offset..offset + SMALL_VALUE_BYTES);
            RequestOp::from(PutRequest {
                key: format!("{DELETED_PREFIX}{number}").into(),
                value,
                ..PutRequest::default()
            })
        };
        let keys = self.phase.load.deleted_keys;
        for first in (0..keys).step_by(TRANSACTION_KEYS as usize) {
            let success = (first..keys.min(first + TRANSACTION_KEYS)).map(put).collect();
            let transaction = TxnRequest { success, ..TxnRequest::default() };
            let commit = async || self.attempt::<()>(path::TXN, transaction.clone()).await;
            retry("a transaction has not committed", self.limit, commit).await?;
            self.pace(transaction.encoded_len() as u64).await;
        }
        let range = DeleteRangeRequest {
            key: DELETED_PREFIX.into(),
            range_end: DELETED_RANGE_END.into(),
            ..Default::default()
        };
        let delete = async || self.attempt::<DeleteRangeResponse>(path::DELETE_RANGE, range.clone()).await;
        let deleted = retry(&format!("a deletion of {keys} keys has not committed"), self.limit, delete).await?;

        // Compacts the history, which would otherwise retain the deleted values.
        let revision = deleted.header.map_or(0, |header| header.revision);
        let compact = async || match self.attempt(path::COMPACT, CompactionRequest { revision, physical: false }).await
        {
            // The revision is not in the future, so an earlier attempt has compacted it.
            Err(status) if status.code() == tonic::Code::OutOfRange => Ok(()),
            outcome => outcome,
        };
        retry("a compaction of the history has not committed", self.limit, compact).await
    }

    /// Makes a call of etcd's API at the next healthy node.
    async fn attempt<R: Message + Default + 'static>(
        &self,
        path: &'static str,
        message: impl Message + 'static,
    ) -> Result<R, Status> {
        let attempt = self.attempts.replace(self.attempts.get() + 1);
        let mut grpc = Grpc::new(self.channels[attempt % self.channels.len()].clone());
        let call = async {
            grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            grpc.unary(Request::new(message), path.parse().unwrap(), ProstCodec::default()).await
        };
        let response = timeout(ATTEMPT_TIMEOUT, call).await.map_err(|_| Status::deadline_exceeded("no response"))??;
        Ok(response.into_inner())
    }

    /// Counts committed bytes, and waits until the rate allows more.
    async fn pace(&self, bytes: u64) {
        self.written.set(self.written.get() + bytes);
        let seconds = self.written.get() as f64 / self.phase.load.bytes_per_second as f64;
        sleep_until(self.started_at + Duration::from_secs_f64(seconds)).await;
    }
}
