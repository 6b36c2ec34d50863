//! The `Mailbox` service: messages as work queues.

pub(super) mod operations;
mod outbox;
pub(super) mod owner;
mod request;
pub(super) mod routing;
pub(super) mod sabotage;

use std::{sync::Arc, time::Duration};

use meshstore_api::{
    Error, Result, limits,
    model::{
        features,
        mail::{Mail, MailReceipt, MailTransaction, SentMessage},
        mailbox::{MailboxActivity, Nack, Receive},
        mesh::PageRequest,
        trace::{TRACESTATE, TraceParent},
        update_mask::UpdateMask,
    },
    proto::{
        ReadResponse,
        convert::{list, required},
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::{
    Write, WriteResult,
    mesh::mailbox::{
        self, Now,
        dead_letters::{self, Redrive},
        purge::{Purge, Purged},
        request::RequestState,
        routing::Route,
        send::{SendContext, ServiceLookup, TraceContext},
        settings,
        settle::Claims,
        status,
        topics::subscriptions,
        trace,
    },
    presence::instances,
    topology::owners,
};
use meshstore_node::Node;
use meshstore_platform::sabotage::Bug;
use tokio::time::Instant;
use tonic::Response;

use self::{
    operations::MailRequest,
    owner::{Owners, Received},
    request::RequestCall,
    routing::MeshCache,
};
use super::handlers::{self, RpcResult};
use crate::{
    execution::{blocking, searches::Searches, transactions::Target},
    middleware::{
        call::{Call, write_response},
        request::Request,
    },
};

/// The `Mailbox` service.
pub(super) struct Mailbox {
    node: Arc<Node>,
    searches: Searches,
    meshes: Arc<MeshCache>,
    owners: Owners,
}

impl Mailbox {
    pub(super) fn new(node: Arc<Node>, searches: Searches, owners: Owners) -> Self {
        Self { node, searches, meshes: owners.meshes(), owners }
    }

    /// Commits the mail of `Send` or `Ack`. Their sessions store the result as [`SentMessage`]s.
    async fn commit_plain(
        &self,
        call: Call,
        attempt: Option<v1::Attempt>,
        request: MailRequest,
    ) -> Result<(WriteResult, Vec<v1::SentMessage>)> {
        let target = Target::Store(self.node.as_ref());
        let (result, sent) =
            operations::commit::<SentMessage>(&self.node, &self.meshes, &target, call.caller(attempt)?, request)
                .await?;
        Ok((result, list::convert(sent)))
    }

    async fn redrive_as(
        &self,
        call: Call,
        attempt: Option<v1::Attempt>,
        redrive: Redrive,
    ) -> RpcResult<v1::RedriveResponse> {
        let (revision, count) = operations::redrive(&self.node, call.caller(attempt)?, &redrive).await?;
        Ok(Response::new(v1::RedriveResponse { revision, leader_id: self.node.id(), count }))
    }

    /// The activity of the readable mailboxes whose names have a prefix.
    fn activity(&self, prefix: &str, is_readable: impl Fn(&str) -> bool) -> Result<Vec<MailboxActivity>> {
        let view = self.node.local_view()?;
        let mut mailboxes = Vec::new();
        let queues = self.node.watches().queues().activity(prefix.as_bytes());
        let named = queues.map(|(name, observed)| (String::from_utf8_lossy(&name).into_owned(), observed));
        for (mailbox, observed) in named.filter(|(mailbox, _)| is_readable(mailbox)).take(limits::PAGE_MAX) {
            mailboxes.push(MailboxActivity {
                consumers: observed.calls + mailbox::receive::survey(&view, &mailbox)?.request_ids.len() as u64,
                mailbox,
                deliveries_per_second: observed.deliveries.per_second(),
                acknowledgements_per_second: observed.acknowledgements.per_second(),
                redeliveries_per_second: observed.redeliveries.per_second(),
                failed_requests_per_second: observed.failed_requests.per_second(),
                wait_ms: observed
                    .waited_ms
                    .mean_per(observed.deliveries.per_second() - observed.redeliveries.per_second()),
                reply_ms: observed.request_ms.mean_per(observed.requests.per_second()),
            });
        }
        Ok(mailboxes)
    }
}

/// The current time, for the expiry of claims and the age of messages.
pub(crate) fn now(node: &Node) -> Now {
    let is_upgraded = node.has_level(features::DETAILED_QUEUE_ENTRIES).unwrap_or(false);
    Now { log_time_ms: node.log_time_ms(), wall_ms: node.wall_ms(), is_upgraded }
}

/// The trace context of a request whose caller is in a span.
pub(super) fn trace_of<T>(request: &Request<T>) -> Option<TraceContext> {
    let parent = request.head.trace.filter(TraceParent::has_span)?;
    let state = crate::protocol::list_header(&request.head.headers, TRACESTATE);
    Some(TraceContext { parent, state })
}

impl handlers::Mailbox for Mailbox {
    async fn send(self: Arc<Self>, request: Request<v1::SendRequest>) -> RpcResult<v1::SendResponse> {
        let trace = trace_of(&request);
        let (call, v1::SendRequest { attempt, messages }) = Call::open_addressed(&self.node, request).await?;
        let content = list::try_convert::<_, Mail>("messages", messages)?.into();
        let request =
            MailRequest { field: "messages", mailbox: None, mesh: String::new(), trace, content, upload: None };
        let (WriteResult { revision, .. }, sent) = self.commit_plain(call, attempt, request).await?;
        Ok(Response::new(v1::SendResponse { revision, leader_id: self.node.id(), sent }))
    }

    async fn receive(self: Arc<Self>, request: Request<v1::ReceiveRequest>) -> RpcResult<v1::ReceiveResponse> {
        let (call, v1::ReceiveRequest { mailbox, max_messages, wait_ms, claim_ms, lease, request_id }) =
            Call::open_addressed(&self.node, request).await?;
        let max_messages = max_messages.max(1);
        let request = Receive { mailbox, max_messages, wait_ms, claim_ms, lease, request_id, ..Receive::default() };
        let Received { revision, mail, .. } =
            self.owners.receive(&self.node, call.caller(None)?, request, None).await?;
        Ok(Response::new(v1::ReceiveResponse { revision, leader_id: self.node.id(), deliveries: list::convert(mail) }))
    }

    async fn ack(self: Arc<Self>, request: Request<v1::AckRequest>) -> RpcResult<v1::AckResponse> {
        let trace = trace_of(&request);
        let (call, mut request) = Call::open_addressed(&self.node, request).await?;
        let attempt = request.attempt.take();
        let mailbox = Some(std::mem::take(&mut request.mailbox));
        let content = MailTransaction::try_from(request)?;
        let request = MailRequest { field: "send", mailbox, mesh: String::new(), trace, content, upload: None };
        let (WriteResult { revision, succeeded }, sent) = self.commit_plain(call, attempt, request).await?;
        Ok(Response::new(v1::AckResponse { revision, leader_id: self.node.id(), succeeded, sent }))
    }

    async fn commit(self: Arc<Self>, request: Request<v1::CommitMailRequest>) -> RpcResult<v1::CommitMailResponse> {
        let trace = trace_of(&request);
        let (call, mut request) = Call::open_addressed(&self.node, request).await?;
        let attempt = request.attempt.take();
        let mailbox = (!request.claims.is_empty()).then(|| std::mem::take(&mut request.mailbox));
        let mesh = std::mem::take(&mut request.mesh);
        let request = MailRequest {
            field: "mail",
            mailbox,
            mesh,
            trace,
            content: MailTransaction::try_from(request)?,
            upload: None,
        };
        let mut target = call.enter(self.node.as_ref()).await?;
        if let (Target::Inside(transaction), Some(_)) = (&mut target, &request.mailbox) {
            transaction.read_newest()?;
        }
        let committing =
            operations::commit::<MailReceipt>(&self.node, &self.meshes, &target, call.caller(attempt)?, request);
        let (WriteResult { revision, succeeded }, receipts) = committing.await?;
        let receipts = list::convert(receipts);
        Ok(Response::new(v1::CommitMailResponse { revision, leader_id: self.node.id(), succeeded, receipts }))
    }

    async fn send_from_outbox(
        self: Arc<Self>,
        request: Request<v1::SendFromOutboxRequest>,
    ) -> RpcResult<v1::SendFromOutboxResponse> {
        let (call, request) = Call::open_addressed(&self.node, request).await?;
        Ok(Response::new(outbox::send(&self.node, &self.meshes, call.caller(None)?, request).await?))
    }

    async fn consume(self: Arc<Self>, request: Request<v1::ConsumeRequest>) -> RpcResult<v1::ConsumeResponse> {
        let (call, request) = Call::open_addressed(&self.node, request).await?;
        let v1::ConsumeRequest {
            mailbox,
            acknowledge,
            max_messages,
            wait_ms,
            claim_ms,
            lease,
            request_id,
            prefetch,
            busy,
        } = request;
        let claims =
            Some(Claims::new(mailbox.clone(), list::convert(acknowledge))?).filter(|claims| claims.count() > 0);
        let prefetch = prefetch && !Bug::PrefetchCounted.is_on();
        let request = Receive { mailbox, max_messages, wait_ms, claim_ms, lease, request_id, prefetch, is_busy: busy };
        let Received { revision, mail, is_exclusive: exclusive, lost } =
            self.owners.receive(&self.node, call.caller(None)?, request, claims).await?;
        let deliveries = list::convert(mail);
        Ok(Response::new(v1::ConsumeResponse { revision, leader_id: self.node.id(), deliveries, lost, exclusive }))
    }

    async fn release(self: Arc<Self>, request: Request<v1::ReleaseClaimsRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ReleaseClaimsRequest { mailbox, claims, request_id }) =
            Call::open_addressed(&self.node, request).await?;
        let claims = Claims::new(mailbox, list::convert(claims))?;
        if request_id != 0 {
            self.owners.cancel(&self.node, claims.mailbox(), request_id).await;
        }
        Ok(write_response(&self.node, operations::release(&self.node, call.caller(None)?, &claims, request_id).await?))
    }

    async fn route(self: Arc<Self>, request: Request<v1::RouteMailRequest>) -> RpcResult<v1::RouteMailResponse> {
        let (call, v1::RouteMailRequest { mailbox, claims, include_ready }) =
            Call::open_addressed(&self.node, request).await?;
        let route = Route { claims: Claims::new(mailbox, list::convert(claims))?, include_ready };
        let (revision, routed) = routing::route(&self.node, &self.meshes, call.caller(None)?, &route).await?;
        Ok(Response::new(v1::RouteMailResponse { revision, leader_id: self.node.id(), routed }))
    }

    async fn request(
        self: Arc<Self>,
        request: Request<v1::RequestReplyRequest>,
    ) -> RpcResult<v1::RequestReplyResponse> {
        use v1::request_reply_response::State;
        let trace = trace_of(&request);
        let (call, request) = Call::open_addressed(&self.node, request).await?;
        let v1::RequestReplyRequest { request_id, from, to, service, mesh, content, timeout_ms, envelope, dedup_key } =
            request;
        if !to.is_empty() && !service.is_empty() {
            return Err(Error::invalid("service", service, "must not be set together with a receiver").into());
        }
        let Self { node, meshes, .. } = self.as_ref();
        let mut mail = Mail { service: service.clone(), dedup_key, ..Mail::new(&from, &to, content) };
        mail.message.envelope = envelope.map(Into::into).unwrap_or_default();
        let context = SendContext { call_id: 0, wall_ms: node.wall_ms(), mesh: mesh.clone(), trace };
        let request = mailbox::request::Request::new(&request_id, mail, timeout_ms, context)?;
        let mailbox = {
            let view = node.local_view()?;
            match service.as_str() {
                "" => owners::receiver(&view, &mut Write::default(), &mesh, &from, &to)?,
                service => {
                    instances::mailbox_for(&view, ServiceLookup { mesh: &mesh, sender: &from, service, hash: 0 })?
                }
            }
        };
        let expires_at = Instant::now() + Duration::from_millis(timeout_ms);
        let request_call =
            RequestCall { node, meshes, request: &request, sender: &from, mailbox: &mailbox, expires_at };
        let state = request_call.run(call.caller(None)?).await?;
        let pending = v1::RequestReplyResponse {
            revision: node.revision(),
            leader_id: node.id(),
            had_effects: request.had_effects(&node.local_view()?)?,
            ..Default::default()
        };
        Ok(Response::new(match state {
            RequestState::Pending => pending,
            RequestState::TimedOut => v1::RequestReplyResponse { state: State::TimedOut.into(), ..pending },
            RequestState::Replied { from, content, headers } => {
                v1::RequestReplyResponse { state: State::Replied.into(), from, content, headers, ..pending }
            }
        }))
    }

    async fn purge(self: Arc<Self>, request: Request<v1::PurgeMailboxRequest>) -> RpcResult<v1::PurgeMailboxResponse> {
        let (call, v1::PurgeMailboxRequest { attempt, mailbox, until_revision, dead_letters_only }) =
            Call::open_addressed(&self.node, request).await?;
        let purge = Purge { mailbox, until_revision, dead_letters_only, principal: call.principal.clone() };
        let (revision, Purged { count, until_revision }) =
            operations::purge(&self.node, call.caller(attempt)?, &purge).await?;
        Ok(Response::new(v1::PurgeMailboxResponse { revision, leader_id: self.node.id(), count, until_revision }))
    }

    async fn subscribe(self: Arc<Self>, request: Request<v1::SubscribeRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::SubscribeRequest { attempt, subscription }) = Call::open_addressed(&self.node, request).await?;
        let subscription = required("subscription", subscription)?.into();
        Ok(write_response(&self.node, operations::subscribe(&self.node, call.caller(attempt)?, &subscription).await?))
    }

    async fn unsubscribe(self: Arc<Self>, request: Request<v1::UnsubscribeRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::UnsubscribeRequest { attempt, mailbox, subject }) =
            Call::open_addressed(&self.node, request).await?;
        call.write(&self.node, attempt, subscriptions::unsubscribe(&mailbox, &subject)?).await
    }

    async fn list_subscriptions(
        self: Arc<Self>,
        request: Request<v1::ListSubscriptionsRequest>,
    ) -> RpcResult<v1::ListSubscriptionsResponse> {
        let (mut call, v1::ListSubscriptionsRequest { read, mailbox, page }) =
            Call::open_addressed(&self.node, request).await?;
        let is_readable = call.readable_mailboxes(&mailbox).await?;
        let page = PageRequest::from(page);
        let list = subscriptions::list(&mailbox, &page)?;
        let revision = list.revision();
        let read_page = move |view: &View| list.read(view, &is_readable);
        let (header, page) = call.scan_page(&self.node, &self.searches, read, revision, page.limit, read_page).await?;
        Ok(Response::new(ReadResponse::with_header(header, page)))
    }

    async fn nack(self: Arc<Self>, request: Request<v1::NackRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::NackRequest { attempt, mailbox, claims, delay_ms, dead_letter, reason }) =
            Call::open_addressed(&self.node, request).await?;
        let claims = Claims::new(mailbox, list::convert(claims))?;
        let nack = Nack { delay_ms, dead_letter, reason };
        Ok(write_response(&self.node, operations::nack(&self.node, call.caller(attempt)?, &claims, &nack).await?))
    }

    async fn extend(self: Arc<Self>, request: Request<v1::ExtendRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ExtendRequest { attempt, mailbox, claims, claim_ms }) =
            Call::open_addressed(&self.node, request).await?;
        let claims = Claims::new(mailbox, list::convert(claims))?;
        Ok(write_response(&self.node, operations::extend(&self.node, call.caller(attempt)?, &claims, claim_ms).await?))
    }

    async fn list_dead_letters(
        self: Arc<Self>,
        request: Request<v1::ListDeadLettersRequest>,
    ) -> RpcResult<v1::ListDeadLettersResponse> {
        let (call, v1::ListDeadLettersRequest { read, mailbox, page }) =
            Call::open_addressed(&self.node, request).await?;
        let page = PageRequest::from(page);
        let list = dead_letters::list(mailbox, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn redrive(self: Arc<Self>, request: Request<v1::RedriveRequest>) -> RpcResult<v1::RedriveResponse> {
        let (call, v1::RedriveRequest { attempt, mailbox, ids }) = Call::open_addressed(&self.node, request).await?;
        self.redrive_as(call, attempt, Redrive { mailbox, ids, to: None }).await
    }

    async fn redrive_to(self: Arc<Self>, request: Request<v1::RedriveToRequest>) -> RpcResult<v1::RedriveResponse> {
        let (call, v1::RedriveToRequest { attempt, mailbox, ids, to }) =
            Call::open_addressed(&self.node, request).await?;
        self.redrive_as(call, attempt, Redrive { mailbox, ids, to: Some(to) }).await
    }

    async fn trace(self: Arc<Self>, request: Request<v1::TraceMessageRequest>) -> RpcResult<v1::TraceMessageResponse> {
        let (mut call, v1::TraceMessageRequest { read, id }) = Call::open(request).await?;
        let is_readable = call.readable_mailboxes("").await?;
        let node = Arc::clone(&self.node);
        let find = move |view: &View| trace::trace(view, &id, now(&node), &is_readable);
        let (header, found) = call.scan(&self.node, &self.searches, read, find).await?;
        Ok(Response::new(ReadResponse::with_header(header, found)))
    }

    async fn configure(self: Arc<Self>, request: Request<v1::ConfigureMailboxRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::ConfigureMailboxRequest { attempt, mailbox, settings, update_mask }) =
            Call::open_addressed(&self.node, request).await?;
        let settings = required("settings", settings)?.try_into()?;
        let mask = UpdateMask(update_mask);
        let revision = operations::configure(&self.node, call.caller(attempt)?, &mailbox, &settings, &mask).await?;
        Ok(write_response(&self.node, revision))
    }

    async fn show(self: Arc<Self>, request: Request<v1::ShowMailboxRequest>) -> RpcResult<v1::ShowMailboxResponse> {
        let (call, v1::ShowMailboxRequest { read, mailbox }) = Call::open_addressed(&self.node, request).await?;
        let node = Arc::clone(&self.node);
        let show = move |view: &View| {
            let settings = settings::shown(view, &mailbox)?;
            Ok((status::status(view, &mailbox, now(&node))?, settings))
        };
        let (header, details) = call.scan(&self.node, &self.searches, read, show).await?;
        Ok(Response::new(ReadResponse::with_header(header, details)))
    }

    async fn list(self: Arc<Self>, request: Request<v1::ListMailboxesRequest>) -> RpcResult<v1::ListMailboxesResponse> {
        let (mut call, v1::ListMailboxesRequest { read, prefix, page, with_discards }) = Call::open(request).await?;
        let is_readable = call.readable_mailboxes(&prefix).await?;
        let page = PageRequest::from(page);
        let list = status::list(&prefix, with_discards, &page)?;
        let revision = list.revision();
        let node = Arc::clone(&self.node);
        let read_page = move |view: &View| list.read(view, now(&node), &is_readable);
        let (header, page) = call.scan_page(&self.node, &self.searches, read, revision, page.limit, read_page).await?;
        Ok(Response::new(ReadResponse::with_header(header, page)))
    }

    async fn count(
        self: Arc<Self>,
        request: Request<v1::CountMailboxesRequest>,
    ) -> RpcResult<v1::CountMailboxesResponse> {
        let (mut call, v1::CountMailboxesRequest { read }) = Call::open(request).await?;
        let is_readable = call.readable_mailboxes("").await?;
        let node = Arc::clone(&self.node);
        let count = move |view: &View| status::totals(view, now(&node), &is_readable);
        let (header, totals) = call.scan(&self.node, &self.searches, read, count).await?;
        Ok(Response::new(v1::CountMailboxesResponse { header: Some(header), totals: totals.map(Into::into) }))
    }

    async fn list_activity(
        self: Arc<Self>,
        request: Request<v1::ListMailboxActivityRequest>,
    ) -> RpcResult<v1::ListMailboxActivityResponse> {
        let (mut call, v1::ListMailboxActivityRequest { prefix }) = Call::open(request).await?;
        let is_readable = call.readable_mailboxes(&prefix).await?;
        self.node.check_leads()?;
        let mailboxes = list::convert(blocking(|| self.activity(&prefix, is_readable))?);
        Ok(Response::new(v1::ListMailboxActivityResponse { mailboxes }))
    }
}
