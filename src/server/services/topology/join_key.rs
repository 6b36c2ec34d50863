//! Join keys of meshes. Only their argon2id hashes are stored.

use argon2::{
    Argon2, PasswordHash,
    password_hash::{PasswordHasher, PasswordVerifier},
};
use meshstore_api::{Error, Result};
use meshstore_node::Node;
use tokio::time::Instant;

use crate::services::slow_hashes::SlowHashes;

/// Longest join key, in bytes.
const KEY_BYTES: usize = 1_024;

/// Hashes join keys, a few at a time.
#[derive(Debug, Default)]
pub(super) struct JoinKeys(SlowHashes);

impl JoinKeys {
    /// Hashes a key with a new salt. Errors: `InvalidArgument`; `DeadlineExceeded`.
    pub(super) async fn hash(&self, node: &Node, deadline: Instant, key: String) -> Result<String> {
        check_length(&key)?;
        let (_, salt) = node.id_parts();
        let hashed = self.0.run(node, deadline, move || {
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
        let matches = self.0.run(node, deadline, move || {
            PasswordHash::new(&hash).is_ok_and(|hash| Argon2::default().verify_password(key.as_bytes(), &hash).is_ok())
        });
        match matches.await? {
            true => Ok(()),
            false => Err(Error::PermissionDenied("the join key is wrong".into())),
        }
    }
}

fn check_length(key: &str) -> Result<()> {
    if key.len() <= KEY_BYTES {
        return Ok(());
    }
    Err(Error::invalid("join_key", "", format!("must be at most {KEY_BYTES} bytes long")))
}
