//! Watches: change streams that survive the failure of a node.
//!
//! A [`Watch`] receives changes from one node. When that node stops, is partitioned or falls behind, the watch continues at another
//! node, from the last revision that it has delivered completely. So its events are in order, none is missing, and none comes
//! twice.
//!
//! A node keeps changes only for a while. If one reports that it no longer has those after the revision, the others are
//! tried, and nodes that do not respond are waited for as long as a call may take. If none has them, a watch that was
//! already running reports [`Event::Reset`], reads the current content, and reports how that differs from what it had
//! delivered, marked as `resynced`. To be able to do so it remembers the keys that it has delivered
//! ([`WatchBuilder::remember`]).

mod resync;
mod run;
mod stream;

use std::time::Duration;

use meshstore_api::{
    Result, limits,
    model::{
        millis,
        watch::{Change, Start, Target, WatchRequest},
    },
};

pub use self::run::Watch;
use crate::Client;

/// Default limit for the keys that a watch remembers, in bytes.
const DEFAULT_REMEMBER_BYTES: usize = 64 << 20;

/// The settings of a watch; see [`Client::watch`].
///
/// ```no_run
/// use meshstore::{Client, client::{Event, Keys, Target}};
///
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let users = Target::Values { namespace: "users".into(), keys: Keys::All, attributes: false };
/// let mut watch = client.watch(users).current().start().await?;
/// loop {
///     match watch.next().await? {
///         Event::Content { records, .. } => println!("{} records exist", records.len()),
///         Event::Changes { revision, changes, .. } => println!("at {revision}: {changes:?}"),
///         Event::Current { .. } | Event::Progress { .. } | Event::Reset { .. } => {}
///     }
/// }
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "nothing is watched until start"]
pub struct WatchBuilder {
    client: Client,
    target: Target,
    start: Start,
    progress: Duration,
    previous: bool,
    remember: usize,
}

impl WatchBuilder {
    pub(super) fn new(client: Client, target: Target) -> Self {
        let progress = Duration::from_millis(limits::WATCH_PROGRESS_DEFAULT_MS);
        Self { client, target, start: Start::Now, progress, previous: true, remember: DEFAULT_REMEMBER_BYTES }
    }

    pub(super) fn from_request(client: Client, request: WatchRequest) -> Self {
        let WatchRequest { target, start, mode, progress_ms, previous } = request;
        let progress = Duration::from_millis(progress_ms);
        Self { start, progress, previous, ..Self::new(client.with_read(mode), target) }
    }

    /// Starts with the changes after this revision, instead of those from now on.
    pub fn after(self, revision: u64) -> Self {
        Self { start: Start::After(revision), ..self }
    }

    /// Starts with the current content, all at one revision. Not available for the topology; its whole history can be read with
    /// `after(0)`.
    pub fn current(self) -> Self {
        Self { start: Start::Current, ..self }
    }

    /// How often the watch reports its progress, from 50 ms to a minute. Default: every 5 seconds.
    pub fn progress(self, interval: Duration) -> Self {
        Self { progress: interval, ..self }
    }

    /// Leaves out the previous value of each change.
    pub fn without_previous(self) -> Self {
        Self { previous: false, ..self }
    }

    /// How many bytes of delivered keys the watch may remember. Default: 64 MiB, which is enough for about half a million keys.
    /// If there are more, deletions can be missed when the watch has to resync; [`Event::Reset`] says whether that is the case.
    pub fn remember(self, bytes: usize) -> Self {
        Self { remember: bytes, ..self }
    }

    /// Starts the watch, and returns once a node has responded.
    ///
    /// Errors: `InvalidArgument`, also if the revision does not exist yet; `NoLongerCovered` if no node that responds still has
    /// all changes after the revision; `Unavailable` or `DeadlineExceeded` if no node responds within the client's deadline.
    pub async fn start(self) -> Result<Watch> {
        let Self { client, target, start, progress, previous, remember } = self;
        let progress_ms = millis(progress);
        let request = WatchRequest { target, start, mode: client.mode, progress_ms, previous };
        Watch::start(client, request, remember).await
    }
}

/// An event of a watch.
#[derive(Clone, Debug, PartialEq)]
pub enum Event {
    /// A part of the current content, in the order of keys. Each record is delivered as a change to its current value.
    Content {
        /// The revision of the content, which is the same for all parts.
        revision: u64,
        /// The records.
        records: Vec<Change>,
    },
    /// The current content is complete.
    Current {
        /// The revision of the content. Changes after it follow.
        revision: u64,
    },
    /// All changes that one transaction made to what is watched.
    Changes {
        /// The revision of the transaction. If `resynced`, a revision at which the changed records have these values.
        revision: u64,
        /// The changes, in the order of keys.
        changes: Vec<Change>,
        /// Whether these changes were found by comparing the current content with what the watch had delivered. Then several
        /// writes of a record appear as one change, and previous values are missing.
        resynced: bool,
    },
    /// All changes up to this revision have been delivered.
    Progress {
        /// The revision.
        revision: u64,
    },
    /// No node has all changes after this revision any more. The differences from what was delivered follow, then
    /// [`Event::Current`].
    Reset {
        /// The last revision up to which all changes have been delivered.
        after: u64,
        /// Whether the differences include deletions. Otherwise they include only records that were written.
        complete: bool,
    },
}
