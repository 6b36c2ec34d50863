//! The `Registry` service: the contract registry. Each call becomes either a command or a query for the layer.

pub mod operations;

use std::sync::Arc;

use meshstore_api::{
    Result,
    model::{
        Principal,
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
    proto::{
        ReadResponse,
        convert::read_header,
        registry::{Commands, Questions},
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::registry::Stamp;
use meshstore_node::Node;
use serde_json::json;
use tonic::Response;

use super::handlers::{self, RpcResult};
use crate::{
    execution::searches::Searches,
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        call::Call,
        request::Request,
        required_permissions::RequiredPermissions,
    },
};

/// The `Registry` service.
pub(super) struct Registry {
    node: Arc<Node>,
    searches: Searches,
}

/// The display name of a principal. Persons are shown by name alone, all others with their kind (`service/NAME`), so
/// they cannot be confused.
fn name(principal: &Principal) -> String {
    match principal {
        Principal::Person(name) => name.clone(),
        other => other.to_string(),
    }
}

impl Call {
    /// The name under which the call is made: the caller's own, or `author`. Another name requires that the caller administers the
    /// registry, unless callers are not authenticated. Errors: `PermissionDenied`.
    async fn authorise_author(&mut self, principal: &Principal, author: String) -> Result<String> {
        let own = name(principal);
        if author.is_empty() || author == own {
            return Ok(own);
        }
        if let Some(permit) = self.permit.take() {
            let rule = Rule { permission: Permission::Admin, resource: Resource::all(Surface::Registry) };
            self.permit = Some(permit.and(rule, self.deadline).await?);
        }
        Ok(author)
    }
}

impl Registry {
    pub(super) fn new(node: Arc<Node>, searches: Searches) -> Self {
        Self { node, searches }
    }

    async fn execute<T: RequiredPermissions + Commands>(&self, request: Request<T>) -> RpcResult<v1::RegistryItem> {
        let principal = request.head.principal().clone();
        let (mut call, request) = Call::open(request).await?;
        let (attempt, author, command) = request.command()?;
        let by = call.authorise_author(&principal, author).await?;
        let (now_ms, random) = self.node.id_parts();
        let stamp = Stamp::from_parts(now_ms, random, by);
        let caller = call.caller(attempt)?;
        let (revision, item_json) = operations::execute(self.node.as_ref(), caller, &stamp, &command).await?;
        Ok(Response::new(v1::RegistryItem { revision, leader_id: self.node.id(), item_json }))
    }

    async fn query<T: RequiredPermissions + Questions>(&self, request: Request<T>) -> RpcResult<v1::RegistryItems> {
        let (call, request) = Call::open(request).await?;
        let (options, question) = request.question()?;
        let target = call.enter(self.node.as_ref()).await?;
        let (view, stamp) = call.view(&target, options, None).await?;
        let now_ms = self.node.wall_ms();
        let run_query = move |view: &View| operations::answer(view, now_ms, &question);
        let items = call.search(self.node.executor(), &self.searches, view, run_query).await?;
        Ok(Response::new(ReadResponse::with_header(read_header(stamp, self.node.id()), items)))
    }
}

/// Builds the audit subject of a call: a repository, and the part of it that the call concerns.
macro_rules! subject {
    ($repository:expr, $what:expr) => {
        Subject::new("", &format!("registry.{}", $repository), &$what.to_string())
    };
}

audited! {
    handlers::Registry, for Registry;
    changes {
        push_contract(PushContractRequest) -> RegistryItem: "push", |request| subject!("contracts", request.how_json);
        create_registry_item(CreateRegistryItemRequest) -> RegistryItem: "create", |request| subject!(request.repository, "");
        act_on_registry_item(ActOnRegistryItemRequest) -> RegistryItem:
            "act", |request| subject!(request.repository, json!({ "id": request.id, "action": request.action_json }));
        delete_registry_item(DeleteRegistryItemRequest) -> RegistryItem:
            "delete", |request| subject!(request.repository, json!({ "id": request.id }));
        configure_registry(ConfigureRegistryRequest) -> RegistryItem: "configure", |request| subject!("settings", request.settings_json);
        rebuild_catalog(RebuildCatalogRequest) -> RegistryItem: "rebuild", |_request| subject!("schemas", "");
    }
    reads {
        get_registry_item(GetRegistryItemRequest) -> RegistryItems:
            "get", |request| subject!(request.repository, json!({ "id": request.id })), |response| response.items_json.len();
        list_registry_items(ListRegistryItemsRequest) -> RegistryItems:
            "find", |request| subject!(request.repository, request.filter_json), |response| response.items_json.len();
        search_contracts(SearchContractsRequest) -> RegistryItems:
            "search", |request| subject!("contracts", json!({ "words": request.words })), |response| response.items_json.len();
        diff_contract(DiffContractRequest) -> RegistryItems:
            "diff", |request| subject!("versions", json!({ "id": request.id })), |response| response.items_json.len();
        get_validation_statistics(GetValidationStatisticsRequest) -> RegistryItems:
            "statistics", |request| subject!("validations", json!({ "id": request.contract_id })), |response| response.items_json.len();
    }
    others {
        get_registry_settings(GetRegistrySettingsRequest) -> RegistryItems;
    }
}

/// Implements the handlers: each call either executes a command or runs a query.
macro_rules! calls {
    (
        executes { $($command:ident($sent:ident);)* }
        queries { $($question:ident($query:ident);)* }
    ) => {
        impl handlers::Registry for Registry {
            $(async fn $command(self: Arc<Self>, request: Request<v1::$sent>) -> RpcResult<v1::RegistryItem> {
                self.execute(request).await
            })*

            $(async fn $question(self: Arc<Self>, request: Request<v1::$query>) -> RpcResult<v1::RegistryItems> {
                self.query(request).await
            })*
        }
    };
}

calls! {
    executes {
        push_contract(PushContractRequest);
        create_registry_item(CreateRegistryItemRequest);
        act_on_registry_item(ActOnRegistryItemRequest);
        delete_registry_item(DeleteRegistryItemRequest);
        configure_registry(ConfigureRegistryRequest);
        rebuild_catalog(RebuildCatalogRequest);
    }
    queries {
        get_registry_item(GetRegistryItemRequest);
        list_registry_items(ListRegistryItemsRequest);
        search_contracts(SearchContractsRequest);
        diff_contract(DiffContractRequest);
        get_validation_statistics(GetValidationStatisticsRequest);
        get_registry_settings(GetRegistrySettingsRequest);
    }
}
