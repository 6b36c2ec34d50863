//! The `Migrations` service.

pub mod operations;

use std::sync::Arc;

use meshstore_api::proto::v1;
use meshstore_core::View;
use meshstore_domain::documents::migration;
use meshstore_node::Node;
use serde_json::json;
use tonic::{Request, Response};

use self::operations::Begin;
use super::{
    documents::open,
    handlers::{self, Answer},
};
use crate::door::{
    audit::{About, Audited, Shown, audited},
    principal_of,
    required_permissions::{Needs, Owned, Whose},
};

/// The `Migrations` service.
pub(super) struct Migrations(pub(super) Arc<Node>);

impl Migrations {
    async fn begin<T: Needs + Owned>(
        &self,
        request: Request<T>,
        what: impl FnOnce(T) -> (Option<v1::Attempt>, Begin, bool),
    ) -> Answer<v1::BeginMigrationResponse> {
        let by = principal_of(request.extensions()).to_string();
        let (call, actor, request) = open(request).await?;
        let actor = actor.within(match request.owned().1 {
            Whose::Owner(owner) | Whose::Collection(owner) => owner,
        })?;
        let (attempt, what, dry_run) = what(request);
        let caller = call.caller(attempt)?;
        let (revision, changes) = operations::begin(self.0.as_ref(), caller, (&actor, &by), (&what, dry_run)).await?;
        let changes = changes.into_iter().map(Into::into).collect();
        Ok(Response::new(v1::BeginMigrationResponse { revision, leader_id: self.0.id(), changes }))
    }
}

impl handlers::Migrations for Migrations {
    async fn begin_migration(
        self: Arc<Self>,
        request: Request<v1::BeginMigrationRequest>,
    ) -> Answer<v1::BeginMigrationResponse> {
        let new = |mut request: v1::BeginMigrationRequest| (request.attempt.take(), request.dry_run, request.into());
        self.begin(request, |request| {
            let (attempt, dry_run, new) = new(request);
            (attempt, Begin::New(new), dry_run)
        })
        .await
    }

    async fn undo_migration(
        self: Arc<Self>,
        request: Request<v1::UndoMigrationRequest>,
    ) -> Answer<v1::BeginMigrationResponse> {
        self.begin(request, |request| (request.attempt, Begin::Undo(request.version), request.dry_run)).await
    }

    async fn steer_migration(
        self: Arc<Self>,
        request: Request<v1::SteerMigrationRequest>,
    ) -> Answer<v1::WriteResponse> {
        let (call, actor, request) = open(request).await?;
        let actor = actor.within(&request.service)?;
        let steer = request.wanted()?;
        call.change(&self.0, request.attempt, |view: &View| migration::steer(view, &actor, steer)).await
    }

    async fn list_migrations(
        self: Arc<Self>,
        request: Request<v1::ListMigrationsRequest>,
    ) -> Answer<v1::ListMigrationsResponse> {
        let (call, actor, request) = open(request).await?;
        let actor = actor.within(&request.service)?;
        let list = |view: &View| {
            let (found, more) = migration::list(view, &actor, request.behind)?;
            Ok((operations::measured(self.0.as_ref(), view, &actor, found)?, more))
        };
        call.read(&self.0, request.read, None, list).await
    }
}

audited! {
    handlers::Migrations, for Migrations;
    changes {
        begin_migration(BeginMigrationRequest) -> BeginMigrationResponse:
            "migrate", |asked| About::of(&asked.service, "", &json!({ "version": asked.version, "dry_run": asked.dry_run }).to_string());
        undo_migration(UndoMigrationRequest) -> BeginMigrationResponse:
            "undo-migration", |asked| About::of(&asked.service, "", &json!({ "version": asked.version, "dry_run": asked.dry_run }).to_string());
        steer_migration(SteerMigrationRequest) -> WriteResponse:
            "steer-migration", |asked| About::of(&asked.service, "", &json!({ "steer": asked.steer().as_str_name() }).to_string());
    }
    reads {
        list_migrations(ListMigrationsRequest) -> ListMigrationsResponse:
            "list-migrations", |asked| About::of(&asked.service, "", ""), |answer| answer.migrations.len();
    }
    others {}
}
