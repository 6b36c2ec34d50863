//! Deletes the keys that match a glob pattern, in namespaces, shared state and configuration.
//!
//! The keys are listed first, and then deleted in batches, each at one revision. Keys that are created in the meantime
//! may remain; a second call deletes them.

use meshstore_api::{
    Error, Result, limits,
    model::{glob::Glob, kind},
};

use super::Kv;
use crate::{Change, Client, Config, Page, ReadMode, RecordId, State, Transaction, pages};

/// Parses the pattern of a deletion. An empty one is refused, since it is more likely a mistake than a wish to delete
/// everything.
fn parse_pattern(pattern: &str) -> Result<Glob> {
    match pattern {
        "" => Err(Error::invalid("pattern", "", "must not be empty; use * for all keys")),
        pattern => Glob::parse(pattern),
    }
}

impl Kv {
    /// Deletes all values whose keys match a pattern, and returns how many there were. `*` matches any number of
    /// characters, and `\*` an asterisk. The keys are deleted in batches of 1,024, each at one revision.
    ///
    /// ```no_run
    /// # async fn example(sessions: meshstore::client::Kv) -> meshstore::Result<()> {
    /// println!("{} deleted", sessions.delete_matching("test/*").await?);
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Errors: `InvalidArgument` if the pattern is invalid or empty; `Refused` if a
    /// key that matches is not UTF-8.
    pub async fn delete_matching(&self, pattern: &str) -> Result<u64> {
        parse_pattern(pattern)?;
        let linearizable = self.clone().with_read(ReadMode::Linearizable);
        let keys = linearizable.list_all(pattern).await?;
        // Only etcd's API writes keys that are not UTF-8. They are listed with U+FFFD, so a lookup of the listed key fails.
        for key in keys.iter().filter(|key| key.contains(char::REPLACEMENT_CHARACTER)) {
            if !linearizable.has(key).await? {
                let advice = "nothing was deleted; use etcd's API, such as `etcdctl del --prefix`";
                return Err(Error::Refused(format!("the key {key:?} is not UTF-8, so {advice}")));
            }
        }
        let mut deleted = 0;
        for part in keys.chunks(limits::CHANGES) {
            let results = match self.delete_many(part.to_vec()).await {
                // The other values were deleted with their namespace.
                Err(Error::NotFound { kind: kind::NAMESPACE, .. }) if deleted > 0 => break,
                results => results?,
            };
            deleted += results.iter().filter(|(_, deleted)| *deleted).count() as u64;
        }
        Ok(deleted)
    }
}

impl State {
    /// Deletes all values whose keys match a pattern, like [`Kv::delete_matching`].
    ///
    /// Errors: `InvalidArgument` if the pattern is invalid or empty.
    pub async fn delete_matching(&self, pattern: &str) -> Result<u64> {
        let glob = &parse_pattern(pattern)?;
        let linearizable = &self.clone().with_read(ReadMode::Linearizable);
        let keys = pages::all(|page| async move {
            let Page { items, next_cursor, revision } = linearizable.list(glob.prefix(), page).await?;
            let items = items.into_iter().map(|(key, _)| key).filter(|key| glob.matches(key)).collect();
            Ok(Page { items, next_cursor, revision })
        });
        let keys: Vec<String> = keys.await?;
        if self.client().transaction.is_none() {
            return delete_in_batches(self.client(), &keys, RecordId::State).await;
        }
        for key in &keys {
            self.delete(key).await?;
        }
        Ok(keys.len() as u64)
    }
}

impl Config {
    /// Deletes all values whose keys match a pattern, like [`Kv::delete_matching`].
    ///
    /// Errors: `InvalidArgument` if the pattern is invalid or empty.
    pub async fn delete_matching(&self, pattern: &str) -> Result<u64> {
        let glob = parse_pattern(pattern)?;
        let linearizable = self.clone().with_read(ReadMode::Linearizable);
        let mut keys = linearizable.list_all_keys(glob.prefix()).await?;
        keys.retain(|key| glob.matches(key));
        if self.client().transaction.is_none() {
            return delete_in_batches(self.client(), &keys, RecordId::Config).await;
        }
        for key in &keys {
            self.delete(key).await?;
        }
        Ok(keys.len() as u64)
    }
}

/// Deletes records in batches, one transaction each. Not used within an interactive transaction, which already makes
/// individual deletions atomic.
async fn delete_in_batches(client: &Client, keys: &[String], record: fn(String) -> RecordId) -> Result<u64> {
    for part in keys.chunks(limits::CHANGES) {
        let deletion = |transaction: Transaction, key: &String| transaction.change(Change::Delete(record(key.clone())));
        // The transaction has no preconditions, so it always succeeds.
        client.commit(part.iter().fold(Transaction::default(), deletion)).await.map(drop)?;
    }
    Ok(keys.len() as u64)
}
