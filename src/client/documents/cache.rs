//! A client-side cache of documents, kept up to date by a watch.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, PoisonError, RwLock, RwLockReadGuard},
    time::Duration,
};

use meshstore_api::{Error, Result, model::document::Document};
use serde::de::DeserializeOwned;
use tokio::{sync::watch, task::JoinHandle};

use crate::{Event, Watch, WatchBuilder, Watched};

/// A copy in memory of the documents of a collection that match a filter, updated by a watch shortly after they change in the
/// store; see [`TypedDocuments::cached`](crate::TypedDocuments::cached). Reading it makes no call. Clones share the copy.
///
/// To see a particular write, wait for its revision with [`at_least`](Self::at_least);
/// [`Client::last_seen_revision`](crate::Client::last_seen_revision) is the latest revision that a client has written or read.
/// If the collection is dropped, or the permission to read it is revoked, all methods return that error instead of old documents.
///
/// ```no_run
/// # use meshstore::client::{Client, Cached};
/// # use serde_json::{json, Value};
/// # async fn example(client: Client) -> meshstore::Result<()> {
/// let prices = client.broker("shop").collection("prices").typed::<Value>();
/// let cached: Cached<Value> = prices.cached(&json!({})).await?;
/// let written = prices.replace("tea", &json!({"cents": 250})).await?;
/// cached.at_least(written.revision).await?;
/// assert_eq!(cached.get("tea")?.expect("it is there")["cents"], 250);
/// # Ok(())
/// # }
/// ```
pub struct Cached<T> {
    shared: Arc<Shared<T>>,
    revision: watch::Receiver<u64>,
    _task: Arc<UpdateTask>,
}

impl<T> Clone for Cached<T> {
    fn clone(&self) -> Self {
        let shared = Arc::clone(&self.shared);
        let revision = self.revision.clone();
        Self { shared, revision, _task: Arc::clone(&self._task) }
    }
}

impl<T> fmt::Debug for Cached<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let revision = *self.revision.borrow();
        f.debug_struct("Cached").field("revision", &revision).finish_non_exhaustive()
    }
}

/// How often the watch reports its revision while nothing changes. Bounds the wait in [`Cached::at_least`].
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

/// The documents by id, or the error that ended the watch.
type Contents<T> = Result<BTreeMap<String, Arc<T>>>;

struct Shared<T>(RwLock<Contents<T>>);

/// The task that applies the changes. It is aborted when the last clone is dropped.
struct UpdateTask(JoinHandle<()>);

impl Drop for UpdateTask {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Invalidates the cache when the task ends, including by a panic in `T` or a shutdown of the runtime.
struct InvalidateOnDrop<T>(Arc<Shared<T>>);

impl<T> Drop for InvalidateOnDrop<T> {
    fn drop(&mut self) {
        self.0.change(|contents| {
            if contents.is_ok() {
                *contents = Err(Error::Unexpected("the documents are no longer being watched".into()));
            }
        });
    }
}

impl<T> Shared<T> {
    fn contents(&self) -> RwLockReadGuard<'_, Contents<T>> {
        // A poisoned lock is safe to use: no code panics while it holds this lock, so no change is left half done.
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, change: impl FnOnce(&mut Contents<T>)) {
        change(&mut self.0.write().unwrap_or_else(PoisonError::into_inner));
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> Cached<T> {
    pub(crate) async fn start(builder: WatchBuilder) -> Result<Self> {
        // The cache holds all keys anyway, so the watch may remember all of them too. A resync can then always report
        // deletions, and the cache never has to start over.
        let builder = builder.current().without_previous().remember(usize::MAX).progress(PROGRESS_INTERVAL);
        let mut watch = builder.start().await?;
        let (documents, initial_revision) = read_initial(&mut watch).await?;
        let shared = Arc::new(Shared(RwLock::new(Ok(documents))));
        let (applied, revision) = watch::channel(initial_revision);
        let guard = InvalidateOnDrop(Arc::clone(&shared));
        let task = async move {
            let Err(error) = follow(&guard.0, watch, &applied).await;
            guard.0.change(|contents| *contents = Err(error));
            // Dropping `applied` wakes the callers of `at_least`, which then find the error.
        };
        Ok(Self { shared, revision, _task: Arc::new(UpdateTask(tokio::spawn(task))) })
    }

    /// The document with this id, if there is one.
    ///
    /// Errors: the error that ended the watch.
    pub fn get(&self, id: &str) -> Result<Option<Arc<T>>> {
        self.shared.contents().as_ref().map(|contents| contents.get(id).cloned()).map_err(Clone::clone)
    }

    /// All documents, in the order of their ids.
    ///
    /// Errors: the error that ended the watch.
    pub fn all(&self) -> Result<Vec<(String, Arc<T>)>> {
        let all = |contents: &BTreeMap<String, Arc<T>>| {
            contents.iter().map(|(id, document)| (id.clone(), Arc::clone(document))).collect()
        };
        self.shared.contents().as_ref().map(all).map_err(Clone::clone)
    }

    /// Waits until the copy includes this revision, such as that of a write that must be seen.
    ///
    /// Errors: the error that ended the watch.
    pub async fn at_least(&self, revision: u64) -> Result<()> {
        if self.revision.clone().wait_for(|applied| *applied >= revision).await.is_ok() {
            return Ok(());
        }
        let error = self.shared.contents().as_ref().err().cloned();
        Err(error.unwrap_or_else(|| Error::Unexpected("the documents are no longer being watched".into())))
    }
}

/// Reads the initial content, and its revision.
async fn read_initial<T: DeserializeOwned>(watch: &mut Watch) -> Result<(BTreeMap<String, Arc<T>>, u64)> {
    let mut documents = BTreeMap::new();
    loop {
        match watch.next().await? {
            Event::Content { records: changes, .. } | Event::Changes { changes, .. } => {
                parse_changes(changes)?.into_iter().for_each(|change| apply(&mut documents, change));
            }
            Event::Current { revision } => return Ok((documents, revision)),
            Event::Progress { .. } | Event::Reset { .. } => {}
        }
    }
}

/// A change of one document.
struct Change<T> {
    id: String,
    /// The new content; `None` if the document was deleted.
    document: Option<Arc<T>>,
}

fn parse_changes<T: DeserializeOwned>(changes: Vec<Watched>) -> Result<Vec<Change<T>>> {
    let parse = |change| match change {
        Watched::Document { id, now, .. } => {
            Some(now.as_ref().map(Document::parse).transpose().map(|now| Change { id, document: now.map(Arc::new) }))
        }
        _ => None,
    };
    changes.into_iter().filter_map(parse).collect()
}

fn apply<T>(documents: &mut BTreeMap<String, Arc<T>>, Change { id, document }: Change<T>) {
    match document {
        Some(document) => documents.insert(id, document),
        None => documents.remove(&id),
    };
}

/// Applies changes until the watch ends.
async fn follow<T: DeserializeOwned>(shared: &Shared<T>, mut watch: Watch, applied: &watch::Sender<u64>) -> Result<!> {
    loop {
        let revision = match watch.next().await? {
            Event::Changes { revision, changes, resynced } => {
                let changes = parse_changes(changes)?;
                shared.change(|contents| {
                    if let Ok(documents) = contents {
                        changes.into_iter().for_each(|change| apply(documents, change));
                    }
                });
                // After a resync, more changes of the same revision may follow, so it is not complete yet.
                if resynced {
                    continue;
                }
                revision
            }
            Event::Progress { revision } | Event::Current { revision } => revision,
            Event::Reset { .. } | Event::Content { .. } => continue,
        };
        applied.send_if_modified(|applied| {
            let is_newer = revision > *applied;
            *applied = revision.max(*applied);
            is_newer
        });
    }
}
