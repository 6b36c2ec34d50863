//! [`Call`]: the context of a decoded request, and the reads, writes and pagination that all handlers share.
//!
//! A handler opens its request as a call (principal, deadline, permissions), lets a layer turn it into a [`Write`] or a
//! read, and passes that to one method of the call. Errors become statuses in `proto::status` and nowhere else.
//!
//! A *fence* (fencing token) makes a write depend on holding a lock. It is metadata instead of a field, so that it is
//! read in one place for all calls. It is added to a write as a guard, not as a compare: the session would record a
//! failed compare as the call's outcome, whereas a failed guard has no effect at all. Calls that would ignore a fence
//! refuse it ([`authorise`](super::authorise)).

use meshstore_api::{
    Error, Result, limits,
    model::{
        Principal, ReadMode, ReadStamp,
        document::Permission,
        lease::Fence,
        mesh::{Message, Page},
        policy::{Resource, Rule, Surface},
        presence::fenced_node,
        service::{self, Selector},
        session::Attempt,
    },
    proto::{ReadResponse, convert::read_header, lease::fence, v1},
};
use meshstore_core::View;
use meshstore_domain::{Write, presence::instances};
use meshstore_node::Node;
use meshstore_platform::{executor::Executor, security::Access};
use tokio::time::Instant;
use tonic::{Response, Status, metadata::MetadataMap};

use super::{
    addresses::{self, Addressed, Resolved},
    authorise::{AccessCheck, FENCE_HEADER},
    load_limits::{Memory, Part},
    request::{Head, Request},
    required_permissions::RequiredPermissions,
    transaction::TransactionRef,
};
use crate::execution::{
    self, Caller, Core, Decision, DependsOn,
    audit::PendingEntry,
    permissions::Permit,
    searches::{INLINE_SEARCH_BYTES, Purpose, Searches, try_inline},
    transactions::{Target, TransactionHost, Transactions},
};

/// An opened request: the caller, the deadline, the fence, and the transaction if the call is part of one.
pub(crate) struct Call {
    pub(crate) principal: String,
    /// The connection of an anonymous caller; 0 for all others.
    pub(crate) connection: u64,
    pub(crate) deadline: Instant,
    fence: Option<Fence>,
    transaction: Option<TransactionRef>,
    audit_entry: Option<PendingEntry>,
    /// The permissions that allow the call; `None` if the caller may do everything.
    pub(crate) permit: Option<Permit>,
    /// The hash of the request, for deduplication: a session uses it to tell a retry from a different call with the same sequence
    /// number.
    pub(crate) request_hash: Option<u64>,
    pub(crate) memory: Memory,
    resolved: Resolved,
}

impl Call {
    /// The fence that guards this call's own write. A call in a transaction has none: there the fence is checked when the call is
    /// made, and again when the commit is applied.
    fn own_fence(&self) -> Option<Fence> {
        self.fence.clone().filter(|_| self.transaction.is_none())
    }

    pub(crate) fn is_in_transaction(&self) -> bool {
        self.transaction.is_some()
    }

    /// Opens a request. Errors: `PermissionDenied` if the caller may not make it.
    pub(crate) async fn open<T: RequiredPermissions>(request: Request<T>) -> Result<(Self, T)> {
        let Request { head, message } = request;
        let needed = head.access_check.as_ref().map_or_else(Vec::new, |check| message.required_rules(check.access));
        // Only calls that go to the leader have a sequence number in a session.
        let request_hash = head.rpc.needs_leader().then(|| message.request_hash()).flatten();
        Ok((Self::admit(head, needed, request_hash).await?, message))
    }

    /// Like [`open`](Self::open), and gives the request the [addresses] of the nodes that it names.
    pub(crate) async fn open_addressed<T: RequiredPermissions + Addressed>(
        node: &Node,
        request: Request<T>,
    ) -> Result<(Self, T)> {
        let Request { head, mut message } = request;
        let is_write = head.rpc.needs_leader();
        // Hashed first, since a retry is the same call even if a node was renamed in between.
        let request_hash = is_write.then(|| message.request_hash()).flatten();
        let resolved = addresses::resolve(node, message.names(), is_write, head.deadline()?).await?;
        let needed = head.access_check.as_ref().map_or_else(Vec::new, |check| message.required_rules(check.access));
        Ok((Self { resolved, ..Self::admit(head, needed, request_hash).await? }, message))
    }

    /// The part of [`open`](Self::open) that is compiled once for all types of requests.
    async fn admit(mut head: Box<Head>, mut needed: Vec<Rule>, request_hash: Option<u64>) -> Result<Self> {
        let deadline = head.deadline()?;
        let fence = match head.headers.contains_key(&FENCE_HEADER) {
            true => fence(&MetadataMap::from_headers(std::mem::take(&mut head.headers)))?,
            false => None,
        };
        let permit = match head.access_check.take() {
            Some(AccessCheck { access, authority, upkeep }) => {
                // The result of a fenced call reveals whether the lock is held, so the caller must be allowed to read it. A presence
                // is exempt: grants name nodes, and its fence has only an id, which the caller must have been told.
                let lock = fence.as_ref().filter(|fence| fenced_node(&fence.lock).is_none());
                let lock = lock.map(|fence| Resource::one(Surface::Locks, &fence.lock));
                needed.extend(lock.map(|resource| Rule { permission: Permission::Read, resource }));
                let grantee = head.origin.grantee();
                if let Some(upkeep) = upkeep.filter(|_| grantee.principal.is_known()) {
                    authority.count_upkeep(&grantee, upkeep)?;
                }
                let is_rate_limited = upkeep.is_none()
                    && !head.is_batched
                    && !matches!(access, Access::Known | Access::Of(_, Surface::Leases));
                match authority.may_restrict(&grantee, &needed)? {
                    true => Some(authority.authorise(grantee, needed, is_rate_limited, deadline).await?),
                    false => None,
                }
            }
            None => None,
        };
        Ok(Self {
            principal: head.principal().to_string(),
            connection: head.origin.anonymous_connection(),
            deadline,
            fence,
            transaction: head.transaction,
            audit_entry: head.audit_entry,
            permit,
            request_hash,
            memory: head.memory,
            resolved: Resolved::default(),
        })
    }

    /// A call from the application that embeds a store, in the transaction with the given id if there is one. It has all permissions.
    pub(crate) fn in_process(
        principal: &Principal,
        transactions: &Transactions,
        transaction: Option<&str>,
        deadline: Instant,
    ) -> Self {
        let transaction =
            transaction.map(|id| TransactionRef { id: id.to_owned(), transactions: transactions.clone() });
        Self {
            principal: principal.to_string(),
            connection: 0,
            deadline,
            fence: None,
            transaction,
            audit_entry: None,
            permit: None,
            request_hash: None,
            memory: Memory::default(),
            resolved: Resolved::default(),
        }
    }

    /// Converts the call for [`execution::change`].
    pub(crate) fn caller(self, attempt: Option<v1::Attempt>) -> Result<Caller> {
        let fence = self.own_fence();
        let attempt = self.attempt(attempt)?;
        let Self { principal, connection, deadline, audit_entry, permit, .. } = self;
        Ok(Caller { principal, connection, attempt, deadline, fence, audit_entry, permit })
    }

    /// The call's session and sequence number, with the hash of its request.
    pub(crate) fn attempt(&self, attempt: Option<v1::Attempt>) -> Result<Option<Attempt>> {
        let attempt = attempt.map(Attempt::try_from).transpose()?;
        Ok(attempt.map(|attempt| Attempt { request: self.request_hash, ..attempt }))
    }

    /// Enters the call's interactive transaction, if it has one. The transaction admits no other call until the result is dropped.
    pub(crate) async fn enter<'a, H: TransactionHost>(&self, store: &'a H) -> Result<Target<'a, H>> {
        let transaction =
            self.transaction.as_ref().map(|TransactionRef { id, transactions }| (transactions, id.as_str()));
        let target = Target::open(store, transaction, &self.principal, self.fence.as_ref(), self.deadline).await?;
        if let Target::Inside(inside) = &target
            && let Some(permit) = &self.permit
        {
            inside.rely_on(permit);
        }
        Ok(target)
    }

    /// Checks the caller's permissions again before responding. They may have been revoked while a read waited.
    pub(crate) fn check_permit(&self) -> Result<()> {
        self.permit.as_ref().map_or(Ok(()), |permit| meshstore_node::Permit::check(permit).map(drop))
    }

    /// Requires one more permission. Errors: `PermissionDenied`.
    pub(crate) async fn require(&mut self, needed: Rule) -> Result<()> {
        if let Some(permit) = self.permit.take() {
            self.permit = Some(permit.and(needed, self.deadline).await?);
        }
        Ok(())
    }

    /// Requires a permission for at least a part of a resource. Errors: `PermissionDenied`.
    async fn require_any_of(&mut self, all: Rule) -> Result<()> {
        if let Some(permit) = self.permit.take() {
            self.permit = Some(permit.and_any_of(all, self.deadline).await?);
        }
        Ok(())
    }

    /// Requires the permission to read some mailbox whose name has this prefix. Returns the test of whether the caller may read a
    /// mailbox. Errors: `PermissionDenied`.
    pub(crate) async fn readable_mailboxes(&mut self, prefix: &str) -> Result<impl Fn(&str) -> bool + use<>> {
        let permission = Permission::Read;
        self.require_any_of(Rule { permission, resource: Resource::beginning(Surface::Messages, prefix) }).await?;
        let permit = self.permit.clone();
        Ok(move |mailbox: &str| {
            let allows = |permit: &Permit| {
                permit.allows(&Rule { permission, resource: Resource::one(Surface::Messages, mailbox) })
            };
            permit.as_ref().is_none_or(allows)
        })
    }

    /// Requires the permission for a message that is identified by its id. Returns the check that a read must apply to
    /// the message it finds. Errors: `PermissionDenied`.
    pub(crate) async fn require_message(
        &mut self,
        permission: Permission,
    ) -> Result<impl Fn(&View, &Message) -> Result<()> + use<>> {
        self.require_any_of(Rule { permission, resource: Resource::all(Surface::Messages) }).await?;
        let permit = self.permit.clone();
        Ok(move |view: &View, Message { from, to, .. }: &Message| {
            let Some(permit) = &permit else { return Ok(()) };
            let checked = permit.check_message(permission, from, to);
            // An instance fetches the large content of its service's mail.
            if checked.is_err()
                && let Some((mesh_id, Selector { name, .. })) = Selector::of_mailbox(to)
                && permit.allows(&service::rule(name))
                && instances::is_present_in(view, mesh_id, |principal| permit.is_of(principal))?
            {
                return Ok(());
            }
            checked
        })
    }

    /// Waits until there is memory for a response of this many bytes. Call it right before building the response, so that the call
    /// does not hold the memory while it waits for something else. Errors: `ResourceExhausted`.
    pub(crate) async fn reserve_response(&self, bytes: usize) -> Result<()> {
        self.memory.reserve_by(Part::Response, bytes, self.deadline).await
    }

    /// Proposes a write. Returns the revision that contains it.
    pub(crate) async fn write(
        self,
        node: &Node,
        attempt: Option<v1::Attempt>,
        write: Write,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let target = self.enter(node).await?;
        Ok(write_response(node, execution::write(&target, self.caller(attempt)?, write).await?.revision))
    }

    /// Like [`Call::write`], for a change that depends on what is stored.
    pub(crate) async fn change(
        self,
        node: &Node,
        attempt: Option<v1::Attempt>,
        decide: impl Fn(&View) -> Result<Write>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let decide = |view: &View| Ok(Decision { write: Some(decide(view)?), found: () });
        Ok(write_response(
            node,
            execution::change(node, self.caller(attempt)?, DependsOn::View, decide).await?.revision,
        ))
    }

    /// Runs a read, and returns its result with a read header. `revision` is that of the previous pages, if any. The
    /// first page proves that this revision was applied, so the read mode imposes no further requirement.
    pub(crate) async fn read<T, A: ReadResponse<Body = T>>(
        self,
        node: &Node,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        read: impl FnOnce(&View) -> Result<T>,
    ) -> Result<Response<A>, Status> {
        let target = self.enter(node).await?;
        let (view, stamp) = self.view_with_reservation(&target, options, revision).await?;
        let value = read(&view)?;
        Ok(Response::new(A::with_header(read_header(stamp, node.id()), value)))
    }

    /// Like [`Self::view`], and reserves memory for the response. A view that is held while the call waits for memory
    /// keeps memtables alive, and may be invalidated for that reason. So a call that may read a later revision drops
    /// its view while it waits, and then opens a new one.
    async fn view_with_reservation(
        &self,
        target: &impl Core,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
    ) -> Result<(View, ReadStamp)> {
        let (view, stamp) = self.view(target, options, revision).await?;
        if self.memory.reserve(Part::Response, limits::ANSWER_BYTES).is_ok() {
            return Ok((view, stamp));
        }
        let options = options.unwrap_or_default();
        if self.transaction.is_some() || options.keep || exact_revision(options.revision, revision)?.is_some() {
            self.reserve_response(limits::ANSWER_BYTES).await?;
            return Ok((view, stamp));
        }
        let at_least = ReadMode::AtLeast(view.revision());
        drop(view);
        self.reserve_response(limits::ANSWER_BYTES).await?;
        let (view, later) = Box::pin(target.read(at_least, None, self.deadline)).await?;
        self.check_permit()?;
        Ok((view, ReadStamp { revision: later.revision, ..stamp }))
    }

    /// Opens the view that the call reads. `revision` is that of the previous pages, if any.
    pub(crate) async fn view(
        &self,
        target: &impl Core,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
    ) -> Result<(View, ReadStamp)> {
        let options = options.unwrap_or_default();
        let exact = exact_revision(options.revision, revision)?;
        let mode = match (ReadMode::from(Some(options)), exact) {
            // A later page must show the revision of the first. A node that has not reached it yet waits for it, whatever
            // staleness the caller allows, since no other revision would be correct.
            (ReadMode::Stale(_), Some(revision)) if self.transaction.is_none() => ReadMode::AtLeast(revision),
            (mode, _) => mode,
        };
        let (view, stamp) = target.read(mode, exact, self.deadline).await?;
        self.check_permit()?;
        if exact.is_none() && self.transaction.is_none() {
            self.resolved.check(&view)?;
        }
        if options.keep {
            target.keep_for_pages(&view);
        }
        Ok((view, stamp))
    }

    /// Reads one page, and keeps its revision readable if there is a next one. `revision` is that of the previous pages, if any.
    pub(crate) async fn list<T, A: ReadResponse<Body = Page<T>>>(
        self,
        node: &Node,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        limit: u32,
        read: impl FnOnce(&View) -> Result<Page<T>>,
    ) -> Result<Response<A>, Status> {
        let target = self.enter(node).await?;
        let (view, stamp) = self.view_with_reservation(&target, options, revision).await?;
        let page = read(&view)?;
        if !page.next_cursor.is_empty() {
            node.keep_for_pages(&view);
        }
        let header = page_header(read_header(stamp, node.id()), page.items.len(), limit, &page.next_cursor);
        Ok(Response::new(A::with_header(header, page)))
    }

    /// Runs a read that may examine a lot of data, and so is scheduled with the other searches.
    pub(crate) async fn scan<T: Send + 'static>(
        &self,
        node: &Node,
        searches: &Searches,
        options: Option<v1::ReadOptions>,
        read: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<(v1::ReadHeader, T)> {
        let target = self.enter(node).await?;
        let (view, stamp) = self.view(&target, options, None).await?;
        let found = self.search(node.executor(), searches, view, read).await?;
        Ok((read_header(stamp, node.id()), found))
    }

    /// Scans for one page of a list. `revision` is that of the previous pages, if any.
    pub(crate) async fn scan_page<T: Send + 'static>(
        &self,
        node: &Node,
        searches: &Searches,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        limit: u32,
        read: impl Fn(&View) -> Result<Page<T>> + Send + 'static,
    ) -> Result<(v1::ReadHeader, Page<T>)> {
        let target = self.enter(node).await?;
        let (view, stamp) = self.view(&target, options, revision).await?;
        let page = self.search_page(node, searches, view, read, |page| &page.next_cursor).await?;
        Ok((page_header(read_header(stamp, node.id()), page.items.len(), limit, &page.next_cursor), page))
    }

    /// Searches a view for a page, and keeps its revision readable if there is a next one.
    pub(crate) async fn search_page<T: Send + 'static>(
        &self,
        node: &Node,
        searches: &Searches,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
        next_cursor: impl Fn(&T) -> &str,
    ) -> Result<T> {
        let page = self.search(node.executor(), searches, view.clone(), search).await?;
        if !next_cursor(&page).is_empty() {
            node.keep_for_pages(&view);
        }
        Ok(page)
    }

    /// Runs a search within the call's memory: inline if it is short, otherwise on a thread of its own.
    pub(crate) async fn search<T: Send + 'static>(
        &self,
        executor: &dyn Executor,
        searches: &Searches,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.search_within(limits::SORT_BYTES, executor, searches, view, search).await
    }

    /// Like [`search`](Self::search), for a search that needs up to `working_bytes` in addition to its response.
    pub(crate) async fn search_within<T: Send + 'static>(
        &self,
        working_bytes: usize,
        executor: &dyn Executor,
        searches: &Searches,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.reserve_response(INLINE_SEARCH_BYTES).await?;
        if let Some(found) = try_inline(&view, &search) {
            return found;
        }
        // A search holds no response memory while it waits for its turn.
        self.memory.count(Part::Response, 0);
        let turn = searches.begin(Purpose::Read, &self.principal, self.deadline).await?;
        self.reserve_response(working_bytes + limits::ANSWER_BYTES).await?;
        let found = turn.finish(executor, view, search).await;
        self.memory.count(Part::Response, limits::ANSWER_BYTES);
        found
    }
}

/// Sets `ended_early` in the header if the page has fewer items than were requested although more follow.
pub(crate) fn page_header(header: v1::ReadHeader, items: usize, limit: u32, next_cursor: &str) -> v1::ReadHeader {
    let page_size = if limit == 0 { limits::PAGE_DEFAULT } else { limit as usize };
    v1::ReadHeader { ended_early: !next_cursor.is_empty() && items < page_size, ..header }
}

/// The response to a write, with the revision that contains it.
pub(crate) fn write_response(node: &Node, revision: u64) -> Response<v1::WriteResponse> {
    Response::new(v1::WriteResponse { revision, leader_id: node.id() })
}

/// The exact revision that a read must show, if any: the requested one, or that of the previous pages.
pub(crate) fn exact_revision(requested: Option<u64>, pages: Option<u64>) -> Result<Option<u64>> {
    match (requested, pages) {
        (Some(requested), Some(before)) if requested != before => {
            let rule = format!("the pages before show revision {before}");
            Err(Error::invalid("read.revision", requested.to_string(), rule))
        }
        (requested, pages) => Ok(requested.or(pages)),
    }
}
