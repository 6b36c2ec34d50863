//! Join keys of meshes. Only their argon2id hashes are stored.

use std::sync::Arc;

use argon2::{
    Argon2, PasswordHash,
    password_hash::{PasswordHasher, PasswordVerifier},
};
use meshstore_api::{Error, Result};
use meshstore_node::Node;
use tokio::{
    sync::{OwnedSemaphorePermit, Semaphore},
    time::Instant,
};

use crate::protocol::timeout;

/// Longest join key, in bytes.
const KEY_BYTES: usize = 1_024;
/// Most hashes that are computed at once. Each takes about ten milliseconds of a core, and 19 MiB.
const MAX_CONCURRENT: usize = 2;

/// Hashes join keys, a few at a time.
#[derive(Debug)]
pub(super) struct JoinKeys {
    turns: Arc<Semaphore>,
}

impl JoinKeys {
    pub(super) fn new() -> Self {
        Self { turns: Arc::new(Semaphore::new(MAX_CONCURRENT)) }
    }

    /// Hashes a key with a new salt. Errors: `InvalidArgument`; `DeadlineExceeded`.
    pub(super) async fn hash(&self, node: &Node, deadline: Instant, key: String) -> Result<String> {
        check_length(&key)?;
        let (_, salt) = node.id_parts();
        let hashed = self.run_limited(node, deadline, move || {
            let hash: std::result::Result<PasswordHash, _> =
                Argon2::default().hash_password_with_salt(key.as_bytes(), &salt.to_be_bytes());
            hash.map(|hash| hash.to_string())
        });
        hashed.await?.map_err(|error| Error::Unexpected(format!("the join key cannot be hashed: {error}")))
    }

    /// Checks a key against a hash. Errors: `PermissionDenied` if it does not match; `DeadlineExceeded`.
    pub(super) async fn verify(&self, node: &Node, deadline: Instant, key: String, hash: String) -> Result<()> {
        if key.is_empty() {
            return Err(Error::PermissionDenied("joining this mesh requires a join key".into()));
        }
        check_length(&key)?;
        let matches = self.run_limited(node, deadline, move || {
            PasswordHash::new(&hash).is_ok_and(|hash| Argon2::default().verify_password(key.as_bytes(), &hash).is_ok())
        });
        match matches.await? {
            true => Ok(()),
            false => Err(Error::PermissionDenied("the join key is wrong".into())),
        }
    }

    /// Waits for a turn and runs `work` on a thread of its own.
    async fn run_limited<T: Send + 'static>(
        &self,
        node: &Node,
        deadline: Instant,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T> {
        let turn = acquire(&self.turns, deadline, "this node to finish checking other join keys").await?;
        // The turn is held until the thread ends, even if nobody waits for the result any more, because it limits the number of
        // threads.
        let job = move || {
            let _turn = turn;
            work()
        };
        node.run_blocking("join-key", job).await
    }
}

fn check_length(key: &str) -> Result<()> {
    if key.len() <= KEY_BYTES {
        return Ok(());
    }
    Err(Error::invalid("join_key", "", format!("must be at most {KEY_BYTES} bytes long")))
}

/// Waits for a permit of a semaphore. Errors: `DeadlineExceeded`.
async fn acquire(turns: &Arc<Semaphore>, deadline: Instant, waiting_for: &str) -> Result<OwnedSemaphorePermit> {
    let began = Instant::now();
    match tokio::time::timeout_at(deadline, Arc::clone(turns).acquire_owned()).await {
        Ok(Ok(turn)) => Ok(turn),
        Ok(Err(closed)) => Err(Error::Unexpected(closed.to_string())),
        Err(_) => Err(timeout::exceeded(deadline - began, waiting_for, false)),
    }
}
