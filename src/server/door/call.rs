//! [`Call`]: the context of a decoded request, and the reads and writes that all handlers share.
//!
//! A handler opens its request as a call (principal, deadline, permissions), lets a layer make a [`Write`] or a read of it, and passes
//! that to one method of the call. Errors become statuses in `proto::status` and nowhere else.
//!
//! A *fence* makes a write depend on holding a lock. It is metadata instead of a field, so that it is read in one place for all
//! calls. A write gets it as a guard and not as a compare: a false compare would be an outcome that the session remembers, while
//! here nothing has happened. Calls that would ignore a fence refuse it ([`authorise`](super::authorise)).

use std::time::Duration;

use meshstore_api::{
    Error, Result, limits,
    model::{
        Outcome, Principal, ReadMode, ReadStamp,
        document::Permission,
        lease::Fence,
        mesh::Page,
        policy::{Resource, Rule, Surface},
        proposal::Guards,
        session::Attempt,
    },
    proto::{convert::read_header, lease::fence, v1},
};
use meshstore_core::View;
use meshstore_domain::{self as layers, Decided, Meaning, Write};
use meshstore_node::{self as node, Node};
use meshstore_platform::{executor::Executor, security::Access};
use tokio::time::Instant;
use tonic::{Request, Response, Status};

use super::{
    authorise::Asked,
    load_limits::{Memory, Part},
    principal_of,
    required_permissions::Needs,
    transaction::{self, Entered, Place},
};
use crate::{
    execution::{
        self, Caller, Core, Decision,
        audit::Slip,
        permissions::{Permit, relied_on},
        searches::{ATTEMPT_BYTES, Purpose, Searches, attempt},
        transactions::{self, Home, Transactions},
    },
    protocol::timeout::time_allowed,
};

/// A node answers this long before the caller's deadline, or a tenth of the time if that is less. Its own answer says what was
/// being waited for; a timeout in the transport would not.
const MARGIN: Duration = Duration::from_millis(20);

/// When the handler must answer: the caller's deadline less a margin, or the default; never later than the longest time that a
/// node waits. Errors: `InvalidArgument` if the header is malformed.
pub fn deadline<T>(request: &Request<T>) -> Result<Instant> {
    let time = time_allowed(request.metadata().as_ref())?;
    Ok(Instant::now() + (time - MARGIN.min(time / 10)))
}

/// An opened request: who asks, until when, the fence, and the transaction if the call is part of one.
pub(crate) struct Call {
    pub(crate) principal: String,
    pub(crate) deadline: Instant,
    fence: Option<Fence>,
    entered: Option<Entered>,
    slip: Option<Slip>,
    /// The permissions that allow the call; `None` if the caller may do everything.
    pub(crate) permit: Option<Permit>,
    /// See [`Needs::sum`].
    pub(crate) sum: Option<u64>,
    pub(crate) memory: Memory,
}

impl Call {
    /// The fence that guards this call's own write. A call in a transaction has none: there the fence is checked when the call is
    /// made, and again when the commit is applied.
    pub(crate) fn own_fence(&self) -> Option<Fence> {
        self.fence.clone().filter(|_| self.entered.is_none())
    }

    /// Opens a request. Errors: `PermissionDenied` if the caller may not make it.
    pub(crate) async fn open<T: Needs>(request: Request<T>) -> Result<(Self, T)> {
        let principal = principal_of(request.extensions());
        let deadline = deadline(&request)?;
        let entered = request.extensions().get().cloned();
        let slip = request.extensions().get().cloned();
        let fence = fence(request.metadata())?;
        let permit = match request.extensions().get::<Asked>().cloned() {
            Some(Asked { access, authority, is_upkeep }) => {
                let mut needed = request.get_ref().needs(access);
                // The result of a fenced call reveals whether the lock is held, so the caller must be allowed to read it.
                let lock = fence.as_ref().map(|fence| Resource::one(Surface::Locks, &fence.lock));
                needed.extend(lock.map(|resource| Rule { permission: Permission::Read, resource }));
                if is_upkeep {
                    authority.count_upkeep(&principal)?;
                }
                let counts = !matches!(access, Access::Known | Access::Of(_, Surface::Leases));
                Some(authority.permit(principal.clone(), (needed, counts), deadline).await?)
            }
            None => None,
        };
        let sum = request.get_ref().sum();
        let memory = request.extensions().get().cloned().unwrap_or_default();
        let call = Self { principal: principal.to_string(), deadline, fence, entered, slip, permit, sum, memory };
        Ok((call, request.into_inner()))
    }

    /// A call of the program that embeds a store, in the transaction with the given id if there is one. It has all permissions.
    pub(crate) fn in_process(
        principal: &Principal,
        transactions: &Transactions,
        transaction: Option<&str>,
        deadline: Instant,
    ) -> Self {
        let entered = transaction.map(|id| Entered { id: id.to_owned(), transactions: transactions.clone() });
        Self {
            principal: principal.to_string(),
            deadline,
            fence: None,
            entered,
            slip: None,
            permit: None,
            sum: None,
            memory: Memory::default(),
        }
    }

    /// The caller in the form that `operations` needs for changes that depend on what is stored.
    pub(crate) fn caller(self, attempt: Option<v1::Attempt>) -> Result<Caller> {
        let fence = self.own_fence();
        let attempt = self.attempt(attempt)?;
        let Self { principal, deadline, slip, permit, .. } = self;
        Ok(Caller { principal, attempt, deadline, fence, slip, permit })
    }

    /// The call's place in its session, with the hash of its request.
    pub(crate) fn attempt(&self, attempt: Option<v1::Attempt>) -> Result<Option<Attempt>> {
        let attempt = attempt.map(Attempt::try_from).transpose()?;
        Ok(attempt.map(|attempt| Attempt { request: self.sum, ..attempt }))
    }

    /// Where the call takes place: in the store, or in a transaction, which then admits no other call until this value is
    /// dropped.
    pub(crate) async fn place<'a>(&self, node: &'a Node) -> Result<Place<'a>> {
        self.enter(node).await
    }

    /// Like [`Call::place`], for any store.
    pub(crate) async fn enter<'a, H: Home>(&self, store: &'a H) -> Result<transactions::Place<'a, H>> {
        let who = (self.principal.as_str(), self.fence.as_ref(), self.deadline);
        let place = transaction::place(store, self.entered.as_ref(), who).await?;
        if let (transactions::Place::Inside(inside), Some(permit)) = (&place, &self.permit) {
            inside.rely_on(permit);
        }
        Ok(place)
    }

    /// Checks the caller's permissions again before answering. They may have been revoked while a read waited.
    pub(crate) fn check_permit(&self) -> Result<()> {
        self.permit.as_ref().map_or(Ok(()), |permit| node::Permit::check(permit).map(drop))
    }

    /// Waits until there is memory for an answer of so many bytes. Call it right before building the answer, so that the call
    /// does not hold the memory while it waits for something else. Errors: `ResourceExhausted`.
    pub(crate) async fn reserve_answer(&self, bytes: usize) -> Result<()> {
        self.memory.reserve_by(Part::Answer, bytes, self.deadline).await
    }

    /// Makes a change. Answers with the revision that contains it.
    pub(crate) async fn write(
        self,
        node: &Node,
        attempt: Option<v1::Attempt>,
        write: Write,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let Decided { revision, .. } = self.decide(node, attempt, write).await?;
        Ok(written(node, revision))
    }

    /// Like [`Call::write`], for a change that depends on what is stored.
    pub(crate) async fn change(
        self,
        node: &Node,
        attempt: Option<v1::Attempt>,
        decide: impl Fn(&View) -> Result<Write>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let decide = |view: &View| Ok(Decision { write: Some(decide(view)?), found: () });
        Ok(written(node, execution::change(node, self.caller(attempt)?, decide).await?.revision))
    }

    /// Makes a change and returns its result. Only the leader gets an outcome for its proposal, so this node was the leader.
    pub(crate) async fn decide(self, node: &Node, attempt: Option<v1::Attempt>, write: Write) -> Result<Decided> {
        let place = self.place(node).await?;
        if !write.attached.is_empty() {
            let decide = |_: &View| Ok(Decision { write: Some(write.clone()), found: () });
            return Ok(Box::pin(execution::change(&place, self.caller(attempt)?, decide)).await?.decided());
        }
        let deadline = self.deadline;
        let fence = self.own_fence();
        let (request, meaning) = self.request(attempt, write)?;
        let session = request.attempt.map(|attempt| attempt.session);
        let outcome = place.propose(request, deadline).await?;
        check_fence(node, fence, &outcome, deadline).await?;
        meaning.of(outcome, session)
    }

    /// The proposal for a write, and how to interpret its outcome.
    pub(crate) fn request(self, attempt: Option<v1::Attempt>, write: Write) -> Result<(node::Request, Meaning)> {
        let attempt = self.attempt(attempt)?;
        let Write { transaction, guards: mut compares, meaning, .. } = write;
        compares.extend(self.own_fence().as_ref().map(layers::lock::guard));
        let guards = Guards { compares, ..Guards::default() };
        let permit = relied_on(self.permit.as_ref());
        Ok((node::Request { principal: self.principal, attempt, guards, transaction, permit }, meaning))
    }

    /// Reads, and answers with a header. `revision` is that of the previous pages, if any. The first page has shown that it was
    /// applied, so the read mode demands nothing more.
    pub(crate) async fn read<T, A: From<(v1::ReadHeader, T)>>(
        self,
        node: &Node,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        read: impl FnOnce(&View) -> Result<T>,
    ) -> Result<Response<A>, Status> {
        let place = self.place(node).await?;
        self.read_in((&place, node), options, revision, read).await
    }

    /// Like [`Call::read`], in a place that was entered already.
    pub(crate) async fn read_in<T, A: From<(v1::ReadHeader, T)>>(
        self,
        place: (&Place<'_>, &Node),
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
        read: impl FnOnce(&View) -> Result<T>,
    ) -> Result<Response<A>, Status> {
        let (view, stamp) = self.view(place, options, revision).await?;
        self.reserve_answer(limits::ANSWER_BYTES).await?;
        let answer = read(&view)?;
        Ok(Response::new(A::from((read_header(stamp, place.1.id()), answer))))
    }

    /// The view that the call reads. `revision` is that of the previous pages, if any.
    pub(crate) async fn view(
        &self,
        (place, _): (&Place<'_>, &Node),
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
    ) -> Result<(View, ReadStamp)> {
        self.view_in(place, options, revision).await
    }

    /// Like [`Call::view`], for any store.
    pub(crate) async fn view_in(
        &self,
        place: &impl Core,
        options: Option<v1::ReadOptions>,
        revision: Option<u64>,
    ) -> Result<(View, ReadStamp)> {
        let options = options.unwrap_or_default();
        let exactly = exact_revision(options.revision, revision)?;
        let mode = match (ReadMode::from(Some(options)), exactly) {
            // A later page must show the revision of the first. A node that has not reached it yet waits for it, whatever
            // staleness the caller allows, since no other revision would be correct.
            (ReadMode::Stale(_), Some(revision)) if self.entered.is_none() => ReadMode::AtLeast(revision),
            (mode, _) => mode,
        };
        let (view, stamp) = place.read(mode, exactly, self.deadline).await?;
        self.check_permit()?;
        if options.keep {
            place.keep_for_pages(&view);
        }
        Ok((view, stamp))
    }

    /// Reads one page, and keeps its revision readable if there is a next one. `which`: revision of the previous pages, and the
    /// page's limit.
    pub(crate) async fn list<T, A: From<(v1::ReadHeader, Page<T>)>>(
        self,
        node: &Node,
        options: Option<v1::ReadOptions>,
        which: (Option<u64>, u32),
        read: impl FnOnce(&View) -> Result<Page<T>>,
    ) -> Result<Response<A>, Status> {
        let place = self.place(node).await?;
        self.list_in((&place, node), options, which, read).await
    }

    /// Like [`Call::list`], in a place that was entered already.
    pub(crate) async fn list_in<T, A: From<(v1::ReadHeader, Page<T>)>>(
        self,
        (place, node): (&Place<'_>, &Node),
        options: Option<v1::ReadOptions>,
        (revision, limit): (Option<u64>, u32),
        read: impl FnOnce(&View) -> Result<Page<T>>,
    ) -> Result<Response<A>, Status> {
        let (view, stamp) = self.view((place, node), options, revision).await?;
        self.reserve_answer(limits::ANSWER_BYTES).await?;
        let page = read(&view)?;
        if !page.next_cursor.is_empty() {
            node.keep_for_pages(&view);
        }
        let header = page_header(read_header(stamp, node.id()), (page.items.len(), limit), &page.next_cursor);
        Ok(Response::new(A::from((header, page))))
    }
}

/// Adds to the header whether the page has fewer items than were wanted although more follow.
pub(crate) fn page_header(header: v1::ReadHeader, (items, limit): (usize, u32), next_cursor: &str) -> v1::ReadHeader {
    let wanted = if limit == 0 { limits::PAGE_DEFAULT } else { limit as usize };
    v1::ReadHeader { ended_early: !next_cursor.is_empty() && items < wanted, ..header }
}

/// The answer to a write, with the revision that contains it.
pub(crate) fn written(node: &Node, revision: u64) -> Response<v1::WriteResponse> {
    Response::new(v1::WriteResponse { revision, leader_id: node.id() })
}

/// If a write was refused because of its fence, returns that as an error. All attempts of the call carry the fence, and a lost
/// token never becomes valid again, so none of them can be executed later. Errors: `Fenced`; those of a read.
pub(crate) async fn check_fence(node: &Node, fence: Option<Fence>, outcome: &Outcome, deadline: Instant) -> Result<()> {
    match fence {
        Some(fence) if *outcome == Outcome::Raced => execution::check_fence(node, &fence, deadline).await,
        _ => Ok(()),
    }
}

/// The exact revision that a read must show, if any: the requested one, or that of the previous pages.
pub(crate) fn exact_revision(asked: Option<u64>, pages: Option<u64>) -> Result<Option<u64>> {
    match (asked, pages) {
        (Some(asked), Some(before)) if asked != before => {
            let rule = format!("the pages before show revision {before}");
            Err(Error::invalid("read.revision", asked.to_string(), rule))
        }
        (asked, pages) => Ok(asked.or(pages)),
    }
}

impl Call {
    /// Runs a search to its end.
    pub(crate) async fn search<T: Send + 'static>(
        &self,
        node: &Node,
        (view, searches): (View, &Searches),
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.search_on(node.executor(), searches, view, search).await
    }

    /// Like [`Call::search`], for any store.
    pub(crate) async fn search_on<T: Send + 'static>(
        &self,
        executor: &dyn Executor,
        searches: &Searches,
        view: View,
        search: impl Fn(&View) -> Result<T> + Send + 'static,
    ) -> Result<T> {
        self.reserve_answer(ATTEMPT_BYTES).await?;
        if let Some(found) = attempt(&view, &search) {
            return found;
        }
        // A search holds nothing while it waits for its turn.
        self.memory.count(Part::Answer, 0);
        let turn = searches.begin(Purpose::Read, &self.principal, self.deadline).await?;
        self.reserve_answer(limits::SORT_BYTES + limits::ANSWER_BYTES).await?;
        let found = turn.finish(executor, view, search).await;
        self.memory.count(Part::Answer, limits::ANSWER_BYTES);
        found
    }

    /// Searches for a page, and keeps its revision readable if there is a next one. `next` returns the cursor of the next page.
    pub(crate) async fn search_page<T: Send + 'static>(
        &self,
        node: &Node,
        (view, searches): (View, &Searches),
        search: impl Fn(&View) -> Result<T> + Send + 'static,
        next: impl Fn(&T) -> &str,
    ) -> Result<T> {
        let page = self.search(node, (view.clone(), searches), search).await?;
        if !next(&page).is_empty() {
            node.keep_for_pages(&view);
        }
        Ok(page)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{door::forward::Forwarded, protocol::timeout::TIMEOUT};

    fn with_timeout(text: &'static str) -> Request<()> {
        let mut request = Request::new(());
        request.metadata_mut().insert(TIMEOUT, text.parse().unwrap());
        request
    }

    #[tokio::test(start_paused = true)]
    async fn the_deadline_is_a_little_before_the_callers() {
        let in_ms = |request: &Request<()>| (deadline(request).unwrap() - Instant::now()).as_millis();
        assert_eq!(in_ms(&Request::new(())), u128::from(limits::DEADLINE_DEFAULT_MS) - 20);
        assert_eq!(in_ms(&with_timeout("2S")), 1_980);
        assert_eq!(in_ms(&with_timeout("100m")), 90);
        assert_eq!(in_ms(&with_timeout("5000u")), 4);
        assert_eq!(in_ms(&with_timeout("0n")), 0);
        assert_eq!(in_ms(&with_timeout("99999999H")), u128::from(limits::DEADLINE_MAX_MS) - 20);
    }

    #[test]
    fn a_deadline_that_is_none_is_refused() {
        assert!(matches!(deadline(&with_timeout("soon")), Err(Error::InvalidArgument { .. })));
    }

    #[test]
    fn a_forwarded_call_keeps_its_principal() {
        let mut request = Request::new(());
        assert_eq!(principal_of(request.extensions()).to_string(), "anonymous");
        request.extensions_mut().insert(Principal::Node(1));
        assert_eq!(principal_of(request.extensions()).to_string(), "node/1");
        request.extensions_mut().insert(Forwarded { principal: Principal::Service("billing".into()) });
        assert_eq!(principal_of(request.extensions()).to_string(), "service/billing");
    }
}
