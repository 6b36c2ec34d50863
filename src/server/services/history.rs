//! The `History` service. The audit trail records its calls on collections, and on etcd's keys if it records those.

use std::sync::Arc;

use meshstore_api::{
    Error, Result, limits,
    model::{
        document::Permission,
        history::HistoryTarget,
        mesh::{Page, PageRequest},
    },
    proto::{convert::read_header, v1},
};
use meshstore_core::{View, history::changes_scope};
use meshstore_domain::{documents::access::Actor, history};
use meshstore_etcd::NAMESPACE;
use meshstore_node::Node;
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::{
    execution::blocking,
    middleware::{
        audit::{Auditor, Subject, Summary},
        call::{Call, page_header},
        request::Request,
        required_permissions::{Collections, RequiredPermissions},
    },
};

/// The `History` service.
pub(super) struct History {
    pub(super) node: Arc<Node>,
    pub(super) auditor: Auditor,
    pub(super) audits_etcd: bool,
}

/// The operation of a call, the permission that it needs, and its target.
struct Intent {
    /// Its name in the audit trail.
    operation: &'static str,
    permission: Permission,
    target: HistoryTarget,
}

impl Intent {
    fn new(operation: &'static str, permission: Permission, target: &str) -> Result<Self> {
        Ok(Self { operation, permission, target: target.parse()? })
    }
}

/// An authorised call.
struct Opened<Q> {
    call: Call,
    actor: Actor,
    target: HistoryTarget,
    request: Q,
}

impl handlers::History for History {
    async fn keep_history(self: Arc<Self>, request: Request<v1::KeepHistoryRequest>) -> RpcResult<v1::WriteResponse> {
        let intent = Intent::new("keep-history", Permission::Admin, &request.message.target);
        let node = &self.node;
        self.serve(request, intent, |Opened { call, actor, target, request }| async move {
            let limits = request.limits.unwrap_or_default().into();
            let keep = |view: &View| match is_etcd(&target) && meshstore_etcd::history::on_disk(view)?.is_none() {
                true => meshstore_etcd::history::begin(view, limits),
                false => history::keep(view, &actor, &target, limits),
            };
            call.change(node, request.attempt, keep).await
        })
        .await
    }

    async fn drop_history(self: Arc<Self>, request: Request<v1::DropHistoryRequest>) -> RpcResult<v1::WriteResponse> {
        let intent = Intent::new("drop-history", Permission::Admin, &request.message.target);
        let node = &self.node;
        self.serve(request, intent, |Opened { call, actor, target, request }| async move {
            if is_etcd(&target) {
                let rule = "clients of etcd's API rely on this history; compact it, or give it limits";
                return Err(Error::Refused(rule.into()).into());
            }
            call.change(node, request.attempt, |view| history::stop(view, &actor, &target)).await
        })
        .await
    }

    async fn compact_history(
        self: Arc<Self>,
        request: Request<v1::CompactHistoryRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let intent = Intent::new("compact-history", Permission::Admin, &request.message.target);
        let node = &self.node;
        self.serve(request, intent, |Opened { call, actor, target, request }| async move {
            call.change(node, request.attempt, |view| history::compact(view, &actor, &target, request.revision)).await
        })
        .await
    }

    async fn show_history(
        self: Arc<Self>,
        request: Request<v1::ShowHistoryRequest>,
    ) -> RpcResult<v1::ShowHistoryResponse> {
        let intent = Intent::new("show-history", Permission::Read, &request.message.target);
        let node = &self.node;
        self.serve(request, intent, |Opened { call, actor, target, request }| async move {
            let (view, header) = current_view(node, &call, request.read).await?;
            let found = history::show(&view, &actor, &target)?;
            let revision_at =
                request.at_ms.map(|at_ms| blocking(|| history::revision_at(&view, &actor, &target, at_ms)));
            let (_, mut accounts) = blocking(|| node.accounts(&[changes_scope(found.scope)]));
            let account = accounts.pop().flatten().unwrap_or_default();
            Ok(Response::new(v1::ShowHistoryResponse {
                header: Some(header),
                limits: Some(found.limits.into()),
                oldest_revision: found.start.revision,
                oldest_at_ms: found.start.at_ms,
                changes: account.count,
                bytes: account.bytes,
                revision_at: revision_at.transpose()?,
            }))
        })
        .await
    }

    async fn list_changes(
        self: Arc<Self>,
        request: Request<v1::ListChangesRequest>,
    ) -> RpcResult<v1::ListChangesResponse> {
        let intent = Intent::new("list-changes", Permission::Read, &request.message.target);
        let node = &self.node;
        self.serve(request, intent, |Opened { call, actor, target, request }| async move {
            let (view, header) = current_view(node, &call, request.read).await?;
            call.reserve_response(limits::ANSWER_BYTES).await?;
            let page = PageRequest::from(request.page);
            let Page { items, next_cursor, .. } =
                blocking(|| history::changes(&view, &actor, &target, &request.key, &page))?;
            let header = Some(page_header(header, items.len(), page.limit, &next_cursor));
            let changes = items.into_iter().map(Into::into).collect();
            Ok(Response::new(v1::ListChangesResponse { header, changes, next_cursor }))
        })
        .await
    }
}

impl History {
    /// Authorises a call, runs it, and audits it.
    async fn serve<Q: RequiredPermissions + Send + Sync, A, F: Future<Output = RpcResult<A>>>(
        &self,
        mut request: Request<Q>,
        intent: Result<Intent>,
        run: impl FnOnce(Opened<Q>) -> F,
    ) -> RpcResult<A> {
        let Intent { operation, permission, target } = match intent {
            Ok(intent) => intent,
            // As in every service, authorisation precedes validation.
            Err(malformed) => return Err(Call::open(request).await.err().unwrap_or(malformed).into()),
        };
        let subject = match &target {
            HistoryTarget::Collection(name) => Subject::new("", name, ""),
            target if self.audits_etcd && is_etcd(target) => Subject::etcd_key(b""),
            _ => return run(open(request, target, permission).await?).await,
        };
        let entry = self.auditor.begin(&mut request, operation, permission > Permission::Read, |_| subject);
        let result = async { run(open(request, target, permission).await?).await }.await;
        self.auditor.end(entry, result, |_| Summary::default()).await
    }
}

async fn open<Q: RequiredPermissions>(
    request: Request<Q>,
    target: HistoryTarget,
    permission: Permission,
) -> Result<Opened<Q>> {
    let principal = request.head.principal().clone();
    let (mut call, request) = Call::open(request).await?;
    let actor = match &target {
        HistoryTarget::Collection(name) => {
            call.authorise_actor(&principal, "", Collections::Collection(name), permission).await?
        }
        _ => Actor::new(&principal, "")?,
    };
    Ok(Opened { call, actor, target, request })
}

/// Opens a view of the current state. A history is always read from it, so that current grants apply.
async fn current_view(node: &Node, call: &Call, options: Option<v1::ReadOptions>) -> Result<(View, v1::ReadHeader)> {
    if let Some(revision) = options.and_then(|options| options.revision) {
        return Err(Error::invalid("read.revision", revision.to_string(), "must be absent for a history itself"));
    }
    let (view, stamp) = call.view(node, options, None).await?;
    Ok((view, read_header(stamp, node.id())))
}

fn is_etcd(target: &HistoryTarget) -> bool {
    matches!(target, HistoryTarget::Namespace(name) if name == NAMESPACE)
}
