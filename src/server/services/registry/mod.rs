//! The `Registry` service: the contract registry. Each call becomes either a command or a question for the layer.

pub mod operations;

use std::sync::Arc;

use meshstore_api::{
    Result as Answered,
    model::{
        Principal,
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
    proto::{
        convert::read_header,
        registry::{Commands, Questions},
        v1,
    },
};
use meshstore_core::View;
use meshstore_domain::registry::Stamp;
use meshstore_node::Node;
use serde_json::json;
use tonic::{Request, Response};

use super::handlers::{self, Answer};
use crate::{
    door::{
        audit::{About, Audited, Shown, audited},
        call::Call,
        principal_of,
        required_permissions::Needs,
    },
    execution::searches::Searches,
};

/// The `Registry` service.
pub(super) struct Registry {
    node: Arc<Node>,
    searches: Searches,
}

/// The name shown to people. Persons are shown by name alone, all others with their kind (`service/NAME`), so they cannot be
/// confused.
fn name(principal: &Principal) -> String {
    match principal {
        Principal::Person(name) => name.clone(),
        other => other.to_string(),
    }
}

impl Call {
    /// The name under which the call is made: the caller's own, or `named`. Another name requires that the caller administers the
    /// registry, unless callers are not authenticated. Errors: `PermissionDenied`.
    async fn made_by(&mut self, principal: &Principal, named: String) -> Answered<String> {
        let own = name(principal);
        if named.is_empty() || named == own {
            return Ok(own);
        }
        if let Some(permit) = self.permit.take() {
            let rule = Rule { permission: Permission::Admin, resource: Resource::all(Surface::Registry) };
            self.permit = Some(permit.and(rule, self.deadline).await?);
        }
        Ok(named)
    }
}

impl Registry {
    pub(super) fn new(node: Arc<Node>, searches: Searches) -> Self {
        Self { node, searches }
    }

    async fn execute<T: Needs + Commands>(&self, request: Request<T>) -> Answer<v1::RegistryItem> {
        let principal = principal_of(request.extensions());
        let (mut call, request) = Call::open(request).await?;
        let (attempt, named, command) = request.command()?;
        let by = call.made_by(&principal, named).await?;
        let stamp = Stamp::new(self.node.id_parts(), by);
        let caller = call.caller(attempt)?;
        let (revision, item_json) = operations::execute(self.node.as_ref(), caller, &stamp, &command).await?;
        Ok(Response::new(v1::RegistryItem { revision, leader_id: self.node.id(), item_json }))
    }

    async fn ask<T: Needs + Questions>(&self, request: Request<T>) -> Answer<v1::RegistryItems> {
        let (call, request) = Call::open(request).await?;
        let (options, question) = request.question()?;
        let place = call.place(&self.node).await?;
        let (view, stamp) = call.view((&place, &self.node), options, None).await?;
        let now_ms = self.node.wall_ms();
        let answer = move |view: &View| operations::answer(view, now_ms, &question);
        let items = call.search(&self.node, (view, &self.searches), answer).await?;
        Ok(Response::new((read_header(stamp, self.node.id()), items).into()))
    }
}

/// What a call concerns: a part of a repository.
macro_rules! about {
    ($repository:expr, $what:expr) => {
        About::of("", &format!("registry.{}", $repository), &$what.to_string())
    };
}

audited! {
    handlers::Registry, for Registry;
    changes {
        push_contract(PushContractRequest) -> RegistryItem: "push", |asked| about!("contracts", asked.how_json);
        create_registry_item(CreateRegistryItemRequest) -> RegistryItem: "create", |asked| about!(asked.repository, "");
        act_on_registry_item(ActOnRegistryItemRequest) -> RegistryItem:
            "act", |asked| about!(asked.repository, json!({ "id": asked.id, "action": asked.action_json }));
        delete_registry_item(DeleteRegistryItemRequest) -> RegistryItem:
            "delete", |asked| about!(asked.repository, json!({ "id": asked.id }));
        configure_registry(ConfigureRegistryRequest) -> RegistryItem: "configure", |asked| about!("settings", asked.settings_json);
        rebuild_catalog(RebuildCatalogRequest) -> RegistryItem: "rebuild", |_asked| about!("schemas", "");
    }
    reads {
        get_registry_item(GetRegistryItemRequest) -> RegistryItems:
            "get", |asked| about!(asked.repository, json!({ "id": asked.id })), |answer| answer.items_json.len();
        list_registry_items(ListRegistryItemsRequest) -> RegistryItems:
            "find", |asked| about!(asked.repository, asked.filter_json), |answer| answer.items_json.len();
        search_contracts(SearchContractsRequest) -> RegistryItems:
            "search", |asked| about!("contracts", json!({ "words": asked.words })), |answer| answer.items_json.len();
        diff_contract(DiffContractRequest) -> RegistryItems:
            "diff", |asked| about!("versions", json!({ "id": asked.id })), |answer| answer.items_json.len();
        get_validation_statistics(GetValidationStatisticsRequest) -> RegistryItems:
            "statistics", |asked| about!("validations", json!({ "id": asked.contract_id })), |answer| answer.items_json.len();
    }
    others {
        get_registry_settings(GetRegistrySettingsRequest) -> RegistryItems;
    }
}

/// Implements the handlers: each call either executes a command or asks a question.
macro_rules! calls {
    (
        executes { $($command:ident($sent:ident);)* }
        asks { $($question:ident($asked:ident);)* }
    ) => {
        impl handlers::Registry for Registry {
            $(async fn $command(self: Arc<Self>, request: Request<v1::$sent>) -> Answer<v1::RegistryItem> {
                self.execute(request).await
            })*

            $(async fn $question(self: Arc<Self>, request: Request<v1::$asked>) -> Answer<v1::RegistryItems> {
                self.ask(request).await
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
    asks {
        get_registry_item(GetRegistryItemRequest);
        list_registry_items(ListRegistryItemsRequest);
        search_contracts(SearchContractsRequest);
        diff_contract(DiffContractRequest);
        get_validation_statistics(GetValidationStatisticsRequest);
        get_registry_settings(GetRegistrySettingsRequest);
    }
}
