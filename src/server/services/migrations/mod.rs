//! The `Migrations` service: versioned schema migrations of a service's collections.

pub mod operations;

use std::sync::Arc;

use meshstore_api::proto::v1;
use meshstore_core::View;
use meshstore_domain::documents::migration;
use meshstore_node::Node;
use serde_json::json;
use tonic::Response;

use self::operations::Begin;
use super::{
    documents::actor::open,
    handlers::{self, RpcResult},
};
use crate::{
    execution::searches::Searches,
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        request::Request,
        required_permissions::{CollectionRequest, Collections, RequiredPermissions},
    },
};

/// The `Migrations` service.
pub(super) struct Migrations {
    node: Arc<Node>,
    searches: Searches,
}

impl Migrations {
    pub(super) fn new(node: Arc<Node>, searches: Searches) -> Self {
        Self { node, searches }
    }

    /// Reports what undoing a migration would change and destroy. Counting the documents may take as long as any search.
    async fn forecast_undo(&self, request: Request<v1::UndoMigrationRequest>) -> RpcResult<v1::BeginMigrationResponse> {
        let (call, actor, request) = open(request).await?;
        let actor = super::documents::operations::stamp(self.node.as_ref(), actor.within(&request.service)?);
        let (view, _) = call.view(self.node.as_ref(), None, None).await?;
        let version = request.version;
        let revision = view.revision();
        let (_, planned) = migration::undo(&view, &actor, version)?;
        let changes = planned.into_iter().map(Into::into).collect();
        let count = move |view: &View| migration::losses_of_undo(view, &actor, version);
        let losses = call.search(self.node.executor(), &self.searches, view, count).await?;
        Ok(Response::new(v1::BeginMigrationResponse { revision, leader_id: self.node.id(), changes, losses }))
    }

    async fn begin<T: RequiredPermissions + CollectionRequest>(
        &self,
        request: Request<T>,
        attempt: Option<v1::Attempt>,
        dry_run: bool,
        into_action: impl FnOnce(T) -> Begin,
    ) -> RpcResult<v1::BeginMigrationResponse> {
        let author = request.head.principal().to_string();
        let (call, actor, request) = open(request).await?;
        let actor = actor.within(match request.collections().1 {
            Collections::Owner(owner) | Collections::Listed(owner) | Collections::Collection(owner) => owner,
        })?;
        let actor = super::documents::operations::stamp(self.node.as_ref(), actor);
        let action = into_action(request);
        let caller = call.caller(attempt)?;
        let (revision, changes) =
            operations::begin(self.node.as_ref(), caller, &actor, &author, &action, dry_run).await?;
        let changes = changes.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::BeginMigrationResponse { revision, leader_id: self.node.id(), changes, losses: vec![] }))
    }
}

impl handlers::Migrations for Migrations {
    async fn begin_migration(
        self: Arc<Self>,
        request: Request<v1::BeginMigrationRequest>,
    ) -> RpcResult<v1::BeginMigrationResponse> {
        let v1::BeginMigrationRequest { attempt, dry_run, .. } = request.message;
        self.begin(request, attempt, dry_run, |request| Begin::New(request.into())).await
    }

    async fn undo_migration(
        self: Arc<Self>,
        request: Request<v1::UndoMigrationRequest>,
    ) -> RpcResult<v1::BeginMigrationResponse> {
        let v1::UndoMigrationRequest { attempt, dry_run, .. } = request.message;
        match dry_run {
            true => self.forecast_undo(request).await,
            false => self.begin(request, attempt, false, |request| Begin::Undo(request.version)).await,
        }
    }

    async fn steer_migration(
        self: Arc<Self>,
        request: Request<v1::SteerMigrationRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let actor = actor.within(&request.service)?;
        let steer = request.action()?;
        call.change(&self.node, request.attempt, |view: &View| migration::steer(view, &actor, steer)).await
    }

    async fn list_migrations(
        self: Arc<Self>,
        request: Request<v1::ListMigrationsRequest>,
    ) -> RpcResult<v1::ListMigrationsResponse> {
        let (call, actor, request) = open(request).await?;
        let actor = actor.within(&request.service)?;
        let list = |view: &View| {
            let (found, more) = migration::list(view, &actor, request.behind)?;
            Ok((operations::with_sizes(self.node.as_ref(), view, &actor, found)?, more))
        };
        call.read(&self.node, request.read, None, list).await
    }
}

audited! {
    handlers::Migrations, for Migrations;
    changes {
        begin_migration(BeginMigrationRequest) -> BeginMigrationResponse:
            "migrate", |request| Subject::new(&request.service, "", &json!({ "version": request.version, "dry_run": request.dry_run }).to_string());
        undo_migration(UndoMigrationRequest) -> BeginMigrationResponse:
            "undo-migration", |request| Subject::new(&request.service, "", &json!({ "version": request.version, "dry_run": request.dry_run }).to_string());
        steer_migration(SteerMigrationRequest) -> WriteResponse:
            "steer-migration", |request| Subject::new(&request.service, "", &json!({ "steer": request.steer().as_str_name() }).to_string());
    }
    reads {
        list_migrations(ListMigrationsRequest) -> ListMigrationsResponse:
            "list-migrations", |request| Subject::new(&request.service, "", ""), |response| response.migrations.len();
    }
    others {}
}
