//! Implements the storage contract for a store in this process. Each call goes to the same functions of `operations` that a node
//! calls for a gRPC request (`server/rpc/kv.rs`), so it has the same meaning everywhere.

use std::{
    ops::Deref,
    sync::{Arc, LazyLock},
    time::Duration,
};

use meshstore_api::{
    Error, Result, limits,
    model::{Principal, ReadMode},
};
use meshstore_client::storage::{
    BeginTransactionOptions, Begun, ClearOptions, CountOptions, CreateNamespaceOptions, DeleteManyOptions,
    DeleteNamespaceOptions, DeleteOptions, DeleteResult, Deletion, Entry, Filter, Found, GetManyOptions,
    GetMetadataOptions, GetOptions, HasOptions, HistoryOptions, Index, ListOptions, Metadata, Namespace,
    NamespaceChange, Page, PageRequest, Properties, QueryOptions, RestoreOptions, Saved, SetEntry, SetManyOptions,
    SetMetadataOptions, SetOptions, SetResult, SortField, Storage, StorageStatus, Value, Version, async_trait,
};
use meshstore_client::transaction::{FailedWrites, PendingWrite};
use meshstore_core::View;
use meshstore_domain::kv::{index, namespace, query, read};
use meshstore_node::Node;
use meshstore_platform::executor::Threads;
use meshstore_server::operations::{
    Caller, Core, kv as operations,
    searches::Searches,
    transactions::{Home, Options, Place, Transactions},
};
use tokio::time::Instant;

/// Provides the wall time and the randomness from which new ids are made.
pub trait Stamps {
    /// Milliseconds since 1970, and 128 random bits.
    fn id_parts(&self) -> (u64, u128);
}

impl Stamps for Node {
    fn id_parts(&self) -> (u64, u128) {
        Self::id_parts(self)
    }
}

/// Where the data of a [`Store`] is.
pub trait Backend: Clone + Send + Sync + 'static {
    /// What the calls run on.
    type Core: Home + Stamps;
    /// An owned handle on it, for tasks that go on after their caller has gone.
    type Handle: Deref<Target = Self::Core> + Send + Sync + 'static;

    /// What the calls run on.
    fn core(&self) -> &Self::Core;
    /// An owned handle on it.
    fn handle(&self) -> Self::Handle;
    /// Whether acknowledged writes survive the end of the process.
    fn is_durable(&self) -> bool;
}

/// A store in this process. It is a [`Storage`]. Clones are handles on the same store.
#[derive(Clone)]
pub struct Store<B> {
    /// The open transactions. Declared first, so that they are dropped before the data: they hold views of it.
    pub(super) transactions: Transactions,
    pub(super) backend: B,
    /// The author of the writes.
    pub(super) principal: Principal,
    failed_writes: Arc<FailedWrites>,
}

impl<B: Backend> Store<B> {
    pub(super) fn from_backend(backend: B) -> Self {
        Self {
            transactions: Transactions::default(),
            backend,
            principal: Principal::Anonymous,
            failed_writes: Arc::default(),
        }
    }

    /// Returns a handle on the same store whose writes are recorded as made by this principal.
    #[must_use]
    pub fn with_principal(self, principal: Principal) -> Self {
        Self { principal, ..self }
    }

    pub(super) fn core(&self) -> &B::Core {
        self.backend.core()
    }
}

/// How long a commit may take. It continues even if its caller stops waiting.
const COMMIT: Duration = Duration::from_secs(3_600);

/// The deadline of a call that starts now.
pub(super) fn deadline() -> Instant {
    Instant::now() + Duration::from_millis(limits::DEADLINE_DEFAULT_MS)
}

/// The caller of a change. It has no session: within a process no answer is lost, so no call is repeated.
pub(super) fn caller(store: &Store<impl Backend>) -> Caller {
    let principal = store.principal.to_string();
    Caller { principal, attempt: None, deadline: deadline(), fence: None, slip: None, permit: None }
}

/// Where a call is executed: in the given transaction, or directly on the store.
async fn place<'a, B: Backend>(store: &'a Store<B>, transaction: Option<&str>) -> Result<Place<'a, B::Core>> {
    let transaction = transaction.map(|id| (&store.transactions, id));
    Place::of(store.core(), transaction, (&store.principal.to_string(), None, deadline())).await
}

/// Begins a write, and returns where it is executed. If it fails in a transaction, the commit will know.
async fn begin_write<'a, B: Backend>(
    store: &'a Store<B>,
    transaction: Option<&str>,
    call: &'static str,
) -> Result<(Place<'a, B::Core>, PendingWrite<'a>)> {
    let write = store.failed_writes.begin(transaction, call);
    match place(store, transaction).await {
        Ok(place) => Ok((place, write)),
        Err(error) => write.finish(Err(error)),
    }
}

/// Options for a linearizable read.
fn newest() -> operations::Freshness {
    (ReadMode::Linearizable, None, deadline())
}

/// Reads the newest state, or a given revision, which is then kept readable for the next call.
async fn look<T>(core: &impl Core, revision: Option<u64>, read: impl FnOnce(&View) -> Result<T> + Send) -> Result<T> {
    let (view, _) = core.read(ReadMode::Linearizable, revision, deadline()).await?;
    if revision.is_some() {
        core.keep_for_pages(&view);
    }
    read(&view)
}

/// Reads a page. Keeps its revision readable if there is a next page, or if `keep` is set.
async fn page<T>(
    core: &impl Core,
    (revision, keep): (Option<u64>, bool),
    read: impl FnOnce(&View) -> Result<Page<T>> + Send,
) -> Result<Page<T>> {
    let (view, _) = core.read(ReadMode::Linearizable, revision, deadline()).await?;
    let page = read(&view)?;
    if keep || !page.next_cursor.is_empty() {
        core.keep_for_pages(&view);
    }
    Ok(page)
}

/// Schedules the searches of all stores in this process.
static SEARCHES: LazyLock<Searches> = LazyLock::new(Searches::default);

/// Runs a search to its end.
pub(super) async fn search<T: Send + 'static>(
    view: View,
    search: impl Fn(&View) -> Result<T> + Send + 'static,
) -> Result<T> {
    // All searches belong to one principal, since all calls come from the same program.
    SEARCHES.run(&Threads::default(), ("", deadline()), view, search).await
}

/// Runs a query. Returns a page of results, and its revision.
async fn find(store: &Store<impl Backend>, filter: Filter, options: QueryOptions) -> Result<(Found, u64)> {
    filter.check()?;
    let place = place(store, options.transaction.as_deref()).await?;
    let (namespace, query) = options.query(filter);
    let query = query::search(&namespace, &query)?;
    let (view, stamp) = place.read(ReadMode::Linearizable, query.revision(), deadline()).await?;
    let found = search(view.clone(), move |view| query.read(view)).await?;
    if !found.next_cursor.is_empty() {
        place.keep_for_pages(&view);
    }
    Ok((found, stamp.revision))
}

#[async_trait]
impl<B: Backend> Storage for Store<B> {
    fn properties(&self) -> Properties {
        Properties {
            supports_transactions: true,
            supports_query: true,
            supports_indexes: true,
            supports_metadata: true,
            is_durable: self.backend.is_durable(),
        }
    }

    async fn get(&self, key: &str, options: GetOptions) -> Result<Entry> {
        let GetOptions { namespace, include_metadata, as_of_revision, transaction } = options;
        let place = place(self, transaction.as_deref()).await?;
        look(&place, None, |view| read::get(view, &namespace, key, (include_metadata, as_of_revision))).await
    }

    async fn set(&self, key: &str, value: Value, options: SetOptions) -> Result<Saved> {
        let (place, write) = begin_write(self, options.transaction.as_deref(), "set").await?;
        let (namespace, set) = options.set(key, value);
        let (revision, results) =
            write.finish(operations::set(&place, caller(self), &namespace, (vec![set], false)).await)?;
        Ok(Saved { revision, version: results.first().map_or(0, |result| result.version) })
    }

    async fn delete(&self, key: &str, options: DeleteOptions) -> Result<bool> {
        let DeleteOptions { namespace, condition, transaction } = options;
        let (place, write) = begin_write(self, transaction.as_deref(), "delete").await?;
        let what = (vec![Deletion { key: key.to_owned(), condition }], false);
        let (_, results) = write.finish(operations::delete(&place, caller(self), &namespace, what).await)?;
        Ok(results.first().is_some_and(|result| result.deleted))
    }

    async fn has(&self, key: &str, options: HasOptions) -> Result<bool> {
        let place = place(self, options.transaction.as_deref()).await?;
        look(&place, None, |view| read::has(view, &options.namespace, key)).await
    }

    async fn get_many(&self, keys: Vec<String>, options: GetManyOptions) -> Result<(Vec<Entry>, Vec<String>)> {
        let GetManyOptions { namespace, include_metadata, revision, transaction } = options;
        let place = place(self, transaction.as_deref()).await?;
        look(&place, revision, |view| read::get_many(view, &namespace, keys, include_metadata)).await
    }

    async fn set_many(&self, entries: Vec<SetEntry>, options: SetManyOptions) -> Result<Vec<SetResult>> {
        let (place, write) = begin_write(self, options.transaction.as_deref(), "set_many").await?;
        let what = (options.sets(entries), options.per_key);
        Ok(write.finish(operations::set(&place, caller(self), &options.namespace, what).await)?.1)
    }

    async fn delete_many(&self, deletions: Vec<Deletion>, options: DeleteManyOptions) -> Result<Vec<DeleteResult>> {
        let (place, write) = begin_write(self, options.transaction.as_deref(), "delete_many").await?;
        let what = (deletions, options.per_key);
        Ok(write.finish(operations::delete(&place, caller(self), &options.namespace, what).await)?.1)
    }

    async fn list(&self, options: ListOptions) -> Result<Page<String>> {
        let place = place(self, options.transaction.as_deref()).await?;
        let (namespace, filter, keep) = options.filter();
        let list = read::list(&namespace, &filter)?;
        page(&place, (list.revision(), keep), |view| list.read(view)).await
    }

    async fn query(&self, filter: Filter, options: QueryOptions) -> Result<Page<Entry>> {
        let limit = options.limit.map_or(limits::PAGE_DEFAULT, |limit| limit as usize);
        let (found, revision) = find(self, filter.clone(), options.clone()).await?;
        let Found { entries: mut items, mut next_cursor, .. } = found;
        // A single answer is limited to the size of a gRPC message, but within a process a page need not be. So read on until
        // the page is full.
        while !next_cursor.is_empty() && items.len() < limit {
            let left = u32::try_from(limit - items.len()).ok();
            let next = QueryOptions { limit: left, offset: 0, cursor: next_cursor, ..options.clone() };
            let (found, _) = find(self, filter.clone(), next).await?;
            items.extend(found.entries);
            next_cursor = found.next_cursor;
        }
        Ok(Page { items, next_cursor, revision })
    }

    async fn explain(&self, filter: Filter, options: QueryOptions) -> Result<Found> {
        Ok(find(self, filter, options).await?.0)
    }

    async fn create_index(&self, namespace: &str, name: &str, fields: Vec<SortField>) -> Result<u64> {
        operations::create_index(self.core(), caller(self), (namespace, name), fields).await
    }

    async fn drop_index(&self, namespace: &str, name: &str) -> Result<u64> {
        operations::drop_index(self.core(), caller(self), (namespace, name)).await
    }

    async fn list_indexes(&self, namespace: &str) -> Result<Vec<Index>> {
        look(self.core(), None, |view| index::list(view, namespace)).await
    }

    async fn count(&self, options: CountOptions) -> Result<u64> {
        let CountOptions { namespace, filter, transaction } = options;
        let place = place(self, transaction.as_deref()).await?;
        let Some(filter) = filter.filter(|filter| !filter.is_empty()) else {
            return Ok(operations::count(&place, &namespace, newest()).await?.0);
        };
        filter.check()?;
        let (view, _) = place.read(ReadMode::Linearizable, None, deadline()).await?;
        search(view, move |view| query::count(view, &namespace, &filter)).await
    }

    async fn create_namespace(&self, name: &str, options: CreateNamespaceOptions) -> Result<u64> {
        let CreateNamespaceOptions { metadata, settings, transaction } = options;
        let metadata = metadata.unwrap_or_default();
        let (place, write) = begin_write(self, transaction.as_deref(), "create_namespace").await?;
        write.finish(operations::create_namespace(&place, caller(self), (name, &metadata), settings).await)
    }

    async fn modify_namespace(&self, name: &str, change: NamespaceChange) -> Result<u64> {
        operations::modify_namespace(self.core(), caller(self), name, change).await
    }

    async fn delete_namespace(&self, name: &str, options: DeleteNamespaceOptions) -> Result<u64> {
        operations::delete_namespace(self.core(), caller(self), name, options.recursive).await
    }

    async fn show_namespace(&self, name: &str) -> Result<Namespace> {
        Ok(operations::show_namespace(self.core(), name, newest()).await?.0)
    }

    async fn list_namespaces(&self, asked: PageRequest) -> Result<Page<Namespace>> {
        let list = namespace::list(&asked)?;
        let Page { items, next_cursor, revision } =
            page(self.core(), (list.revision(), false), |view| list.read(view)).await?;
        Ok(Page { items: operations::measured(self.core(), items), next_cursor, revision })
    }

    async fn get_metadata(&self, key: &str, options: GetMetadataOptions) -> Result<Metadata> {
        let place = place(self, options.transaction.as_deref()).await?;
        look(&place, None, |view| read::metadata(view, &options.namespace, key)).await
    }

    async fn set_metadata(&self, key: &str, metadata: &str, options: SetMetadataOptions) -> Result<u64> {
        let SetMetadataOptions { namespace, merge, if_attributes_revision, transaction } = options;
        let how = (merge, if_attributes_revision);
        let (place, write) = begin_write(self, transaction.as_deref(), "set_metadata").await?;
        write.finish(operations::set_attributes(&place, caller(self), (&namespace, key), metadata, how).await)
    }

    async fn history(&self, key: &str, options: HistoryOptions) -> Result<Vec<Version>> {
        let place = place(self, options.transaction.as_deref()).await?;
        look(&place, None, |view| {
            let mut versions = Vec::new();
            let mut before = None;
            loop {
                let (mut part, more) = read::history(view, &options.namespace, key, before)?;
                versions.append(&mut part);
                match more {
                    Some(revision) => before = Some(revision),
                    None => return Ok(versions),
                }
            }
        })
        .await
    }

    async fn restore(&self, key: &str, as_of_revision: u64, options: RestoreOptions) -> Result<Saved> {
        let (place, write) = begin_write(self, options.transaction.as_deref(), "restore").await?;
        let what = (options.namespace.as_str(), key);
        let when = (as_of_revision, options.condition);
        let (revision, version) = write.finish(operations::restore(&place, caller(self), what, when).await)?;
        Ok(Saved { revision, version })
    }

    async fn clear(&self, options: ClearOptions) -> Result<u64> {
        operations::clear(self.core(), caller(self), options.namespace.as_deref()).await
    }

    async fn get_status(&self) -> Result<StorageStatus> {
        Ok(operations::status(self.core(), newest()).await?.0)
    }

    async fn begin_transaction(&self, options: BeginTransactionOptions) -> Result<Begun> {
        let BeginTransactionOptions { isolation, timeout } = options;
        let timeout_ms = timeout.map_or(0, |timeout| u64::try_from(timeout.as_millis()).unwrap_or(u64::MAX).max(1));
        let principal = self.principal.to_string();
        let options = Options { isolation, timeout_ms };
        let begun = self.transactions.begin(self.core(), &principal, options, deadline()).await?;
        // Ends transactions that were left open when their time is over, even if no further call is made.
        if let Some(sweeping) = self.transactions.sweeping(self.core().leads()) {
            tokio::spawn(sweeping);
        }
        Ok(begun)
    }

    async fn commit(&self, transaction: &str) -> Result<u64> {
        if let Err(refusal) = self.failed_writes.check(transaction) {
            self.rollback(transaction).await?;
            return Err(refusal);
        }
        self.commit_despite_failures(transaction).await
    }

    async fn commit_despite_failures(&self, transaction: &str) -> Result<u64> {
        // Runs in a task of its own, so that it finishes even if the caller goes away: there is no session in which the caller
        // could ask for the outcome later.
        let transactions = self.transactions.clone();
        let handle = self.backend.handle();
        let id = transaction.to_owned();
        let caller = Caller { deadline: Instant::now() + COMMIT, ..caller(self) };
        let committing = tokio::spawn(async move { transactions.commit(&*handle, caller, (&id, true)).await });
        match tokio::time::timeout_at(deadline(), committing).await {
            Ok(Ok(answer)) => self.failed_writes.end(transaction, answer),
            Ok(Err(error)) => Err(Error::Unexpected(format!("a commit panicked: {error}"))),
            Err(_) => Err(Error::DeadlineExceeded {
                deadline_ms: limits::DEADLINE_DEFAULT_MS,
                waiting_for: "the commit to reach the disk; commit again to learn its outcome".into(),
                may_have_applied: true,
            }),
        }
    }

    async fn rollback(&self, transaction: &str) -> Result<()> {
        let answer = self.transactions.rollback(self.core(), caller(self), transaction).await;
        self.failed_writes.end(transaction, answer)
    }
}
