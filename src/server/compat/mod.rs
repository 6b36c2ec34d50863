//! Released signatures, which forward to their successors.

pub mod layers;
pub mod multiplex;

use std::{collections::BTreeMap, sync::Arc};

use bytes::Bytes;
use meshstore_api::{
    Result,
    error::Fault,
    model::{Principal, ReadMode, ReadStamp, audit::Entry, lease::Fence, policy::Rule},
};
use meshstore_core::View;
use meshstore_domain::documents::access::Actor;
use meshstore_node::Node;
use meshstore_platform::executor::Executor;
use tokio::time::Instant;
use tonic::service::Routes;

use self::layers::Direct;
use crate::{
    backup::{Archives, DocumentExpiry, Schedule, archive::Series},
    edges::http::{Http, MetricSources},
    execution::{
        Caller, Core,
        audit::{CallResult, PendingEntry, Trail},
        fair_queue::FairQueue,
        permissions::{Authority, Permit},
        searches::{CancelOnDrop, Search, Searches},
        transactions::{Target, TransactionCall, TransactionHost, Transactions},
    },
    middleware::{call_metrics::CallMetrics, load_limits::LoadLimits},
    protocol::methods,
    services::{self, ServiceState, handlers::Handlers},
};

/// The services of a node.
#[deprecated(note = "use `services::handlers`")]
pub struct Services(Handlers);

#[allow(deprecated, reason = "the type's own methods")]
impl Services {
    /// Creates the handlers of all calls.
    pub fn new(node: Arc<Node>, state: ServiceState) -> Self {
        Self(services::handlers(&node, state))
    }

    /// Serves gRPC calls.
    pub fn routes(&self) -> Routes {
        self.0.clone().routes()
    }

    /// Serves multiplexed calls.
    pub fn direct(&self, routes: Routes) -> Direct {
        Direct::new(self.0.clone(), routes)
    }
}

/// Forwards to `services::handlers`, which cannot be exported without the module of the same name.
pub fn handlers(node: &Arc<Node>, state: ServiceState) -> Handlers {
    services::handlers(node, state)
}

/// The paths of the calls that clients may make.
#[deprecated(note = "use `methods::of_clients`")]
pub fn client_paths() -> impl Iterator<Item = &'static str> {
    methods::of_clients().map(|method| method.path)
}

impl Authority {
    /// Forwards to `authorise`.
    #[deprecated(note = "use `authorise`")]
    pub async fn permit(
        self: &Arc<Self>,
        principal: Principal,
        (needed, counts): (Vec<Rule>, bool),
        deadline: Instant,
    ) -> Result<Permit> {
        self.authorise(principal, needed, counts, deadline).await
    }
}

impl Searches {
    /// Forwards to `execute`.
    #[deprecated(note = "use `execute`")]
    pub async fn run<T: Send + 'static>(
        &self,
        executor: &dyn Executor,
        (principal, deadline): (&str, Instant),
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.execute(executor, principal, deadline, view, search).await
    }
}

impl Transactions {
    /// Forwards to `run`.
    #[deprecated(note = "use `run`")]
    pub async fn keep<H: TransactionHost>(self, host: H) {
        self.run(host).await;
    }

    /// Forwards to `commit_transaction`.
    #[deprecated(note = "use `commit_transaction`")]
    pub async fn commit<H: TransactionHost>(
        &self,
        host: &H,
        caller: Caller,
        (id, despite_refusals): (&str, bool),
    ) -> Result<u64> {
        self.commit_transaction(host, caller, id, despite_refusals).await
    }

    /// Forwards to `begin_call`.
    #[deprecated(note = "use `begin_call`")]
    pub async fn enter<'a, H: TransactionHost>(
        &self,
        host: &'a H,
        id: &str,
        (principal, fence, deadline): (&str, Option<&Fence>, Instant),
    ) -> Result<TransactionCall<'a, H>> {
        self.begin_call(host, id, principal, fence, deadline).await
    }
}

impl<'a, H: TransactionHost> Target<'a, H> {
    /// Forwards to `open`.
    #[deprecated(note = "use `open`")]
    pub async fn of(
        host: &'a H,
        transaction: Option<(&Transactions, &str)>,
        (principal, fence, deadline): (&str, Option<&Fence>, Instant),
    ) -> Result<Self> {
        Self::open(host, transaction, principal, fence, deadline).await
    }
}

impl Trail {
    /// Forwards to `run`.
    #[deprecated(note = "use `run`")]
    pub async fn keep(self, node: Node) {
        self.run(node).await;
    }

    /// Forwards to `end_entry`.
    #[deprecated(note = "use `end_entry`")]
    pub async fn ended(&self, node: &Node, entry: PendingEntry, result: CallResult, deadline: Instant) -> Result<()> {
        self.end_entry(node, entry, result, deadline).await
    }

    /// Forwards to `begin_entry`.
    #[deprecated(note = "use `begin_entry`")]
    pub async fn slip(
        &self,
        node: &Node,
        changes: bool,
        entry: impl FnOnce() -> Entry,
        deadline: Instant,
    ) -> Result<Option<PendingEntry>> {
        self.begin_entry(node, changes, entry, deadline).await
    }
}

impl Schedule {
    /// Forwards to `run`.
    #[deprecated(note = "use `run`")]
    pub async fn keep(self, node: Node) {
        self.run(node).await;
    }
}

impl DocumentExpiry {
    /// Forwards to `run`.
    #[deprecated(note = "use `run`")]
    pub async fn keep(self, node: Node) {
        self.run(node).await;
    }
}

impl Http {
    /// Serves the node's health and metrics, without a console.
    #[deprecated(note = "use `server::serve`")]
    pub fn serves(&self, node: &Node, sources: MetricSources) {
        self.set_serving(node, sources, None);
    }

    /// Forwards to `set_stopping`.
    #[deprecated(note = "use `set_stopping`")]
    pub fn stops(&self) {
        self.set_stopping();
    }
}

impl CallMetrics {
    /// Forwards to `load_limits`.
    #[deprecated(note = "use `load_limits`")]
    pub fn pressure(&self) -> &Arc<LoadLimits> {
        self.load_limits()
    }
}

impl FairQueue {
    /// Forwards to `has_waiters`.
    #[deprecated(note = "use `has_waiters`")]
    pub fn are_wanted(&self) -> bool {
        self.has_waiters()
    }
}

impl Search {
    /// Forwards to `cancel_on_drop`.
    #[deprecated(note = "use `cancel_on_drop`")]
    pub fn waits(&self) -> CancelOnDrop {
        self.cancel_on_drop()
    }
}

impl Archives {
    /// Forwards to `create`.
    #[deprecated(note = "use `create`")]
    pub async fn write(
        &self,
        cluster: &str,
        (now_ms, random): (u64, u128),
        documents: BTreeMap<String, Vec<String>>,
    ) -> Result<Vec<(String, String)>, Fault> {
        self.create(cluster, now_ms, random, documents).await
    }

    /// Forwards to `read_range`.
    #[deprecated(note = "use `read_range`")]
    pub async fn read(
        &self,
        series: Series<'_>,
        name: &str,
        (offset, limit): (u64, u64),
    ) -> Result<Option<(Bytes, u64)>> {
        self.read_range(series, name, offset, limit).await
    }
}

/// The traits of [`crate::services::handlers`](mod@crate::services::handlers), with default methods.
pub mod handler_traits {
    use std::sync::Arc;

    use futures_util::stream::BoxStream;
    use meshstore_api::proto::v1;
    use tonic::{Request, Status, Streaming};

    use crate::services::handlers::RpcResult;

    include!(concat!(env!("GENERATED"), "/released_handlers.rs"));
}

pub(crate) mod backup {
    use futures_util::Stream;

    use super::*;
    use crate::backup::{self, Description, Location, Name, Recipients};

    /// Forwards to `backup::upload`.
    #[deprecated(note = "use `backup::upload`")]
    pub async fn make<E: std::fmt::Display>(
        location: &Location,
        recipients: &Recipients,
        (now_ms, about_bytes): (u64, u64),
        pieces: impl Stream<Item = Result<Bytes, E>> + Unpin,
    ) -> Result<(Name, Description), Fault> {
        backup::upload(location, recipients, now_ms, about_bytes, pieces).await
    }
}

pub(crate) mod documents {
    use meshstore_api::model::document::{
        AppliedManifest, Declaration, Document, FindAndUpdate, Inserted, Modification, Modified, NewDocument,
    };
    use meshstore_domain::documents::{collection::Declared, manifest::Manifest, write::Replacement};

    use super::*;
    use crate::services::documents::operations;

    /// Forwards to `services::documents::operations::declare`.
    #[deprecated(note = "use `services::documents::operations::declare`")]
    pub async fn declare<C: Core>(
        core: &C,
        caller: Caller,
        (actor, name): (&Actor, &str),
        (declaration, exactly): (&Declaration, bool),
    ) -> Result<(u64, Declared)> {
        operations::declare(core, caller, actor, name, declaration, exactly).await
    }

    /// Forwards to `services::documents::operations::apply_manifest`.
    #[deprecated(note = "use `services::documents::operations::apply_manifest`")]
    pub async fn apply_manifest<C: Core>(
        core: &C,
        caller: Caller,
        actor: &Actor,
        (manifest, dry_run): (&Manifest, bool),
    ) -> Result<(u64, AppliedManifest)> {
        operations::apply_manifest(core, caller, actor, manifest, dry_run).await
    }

    /// Forwards to `services::documents::operations::insert`.
    #[deprecated(note = "use `services::documents::operations::insert`")]
    pub async fn insert<C: Core>(
        core: &C,
        caller: Caller,
        (actor, name): (&Actor, &str),
        (documents, each): (&[NewDocument], bool),
    ) -> Result<(u64, Vec<Inserted>)> {
        operations::insert(core, caller, actor, name, documents, each).await
    }

    /// Forwards to `services::documents::operations::update`.
    #[deprecated(note = "use `services::documents::operations::update`")]
    pub async fn update<C: Core>(
        core: &C,
        caller: Caller,
        (actor, name): (&Actor, &str),
        modification: &Modification,
    ) -> Result<(u64, Modified)> {
        operations::update(core, caller, actor, name, modification).await
    }

    /// Forwards to `services::documents::operations::find_and_update`.
    #[deprecated(note = "use `services::documents::operations::find_and_update`")]
    pub async fn find_and_update<C: Core>(
        core: &C,
        caller: Caller,
        (actor, name): (&Actor, &str),
        (update, (include, exclude)): (&FindAndUpdate, (&[String], &[String])),
    ) -> Result<(u64, Modified, Option<Document>)> {
        operations::find_and_update(core, caller, actor, name, update, include, exclude).await
    }

    /// Forwards to `services::documents::operations::replace`.
    #[deprecated(note = "use `services::documents::operations::replace`")]
    pub async fn replace<C: Core>(
        core: &C,
        caller: Caller,
        (actor, name, id): (&Actor, &str, &str),
        (document, if_revision, upsert): (&str, Option<u64>, bool),
    ) -> Result<u64> {
        operations::replace(core, caller, actor, name, &Replacement { id, document, if_revision, upsert }).await
    }

    /// Forwards to `services::documents::operations::delete`.
    #[deprecated(note = "use `services::documents::operations::delete`")]
    pub async fn delete<C: Core>(
        core: &C,
        caller: Caller,
        (actor, name): (&Actor, &str),
        (filter, limit, if_revision): (&str, u64, Option<u64>),
    ) -> Result<(u64, u64)> {
        operations::delete(core, caller, actor, name, filter, limit, if_revision).await
    }

    /// Forwards to `services::documents::operations::may_read`.
    #[deprecated(note = "use `services::documents::operations::may_read`")]
    pub fn may_read<C: Core>(core: &C, actor: &Actor, view: &View, (name, related): (&str, &[String])) -> Result<()> {
        operations::may_read(core, actor, view, name, related)
    }

    /// Forwards to `services::documents::operations::count_all`.
    #[deprecated(note = "use `services::documents::operations::count_all`")]
    pub async fn count_all<C: Core>(
        core: &C,
        (actor, name): (&Actor, &str),
        (mode, revision, deadline): (ReadMode, Option<u64>, Instant),
    ) -> Result<Option<(u64, ReadStamp)>> {
        operations::count_all(core, actor, name, mode, revision, deadline).await
    }
}

pub(crate) mod lease {

    use super::*;
    use crate::services::lease::operations;

    /// Forwards to `services::lease::operations::grant`.
    #[deprecated(note = "use `services::lease::operations::grant`")]
    pub async fn grant<C: Core>(
        core: &C,
        caller: Caller,
        (id, random): (Option<u64>, impl Fn() -> u128),
        ttl_ms: u64,
    ) -> Result<(u64, u64)> {
        operations::grant(core, caller, id, random, ttl_ms).await
    }
}

pub(crate) mod lock {
    use meshstore_api::model::lease::Holder;
    use meshstore_node::Node;

    use super::*;
    use crate::services::lock::operations;

    /// Forwards to `services::lock::operations::observe`.
    #[deprecated(note = "use `services::lock::operations::observe`")]
    pub async fn observe(
        node: &Node,
        (name, known): (&str, Option<u64>),
        (mode, deadline): (ReadMode, Instant),
    ) -> Result<((Option<Holder>, u64), ReadStamp)> {
        operations::observe(node, name, known, mode, deadline).await
    }
}

pub(crate) mod migrations {
    use meshstore_api::model::migration::Planned;

    use super::*;
    use crate::services::migrations::operations;

    /// Forwards to `services::migrations::operations::begin`.
    #[deprecated(note = "use `services::migrations::operations::begin`")]
    pub async fn begin<C: Core>(
        core: &C,
        caller: Caller,
        (actor, author): (&Actor, &str),
        (action, dry_run): (&operations::Begin, bool),
    ) -> Result<(u64, Vec<Planned>)> {
        operations::begin(core, caller, actor, author, action, dry_run).await
    }
}
