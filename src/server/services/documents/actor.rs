//! Finds the [`Actor`] of a request about collections, the service on whose behalf it is made, and checks its permissions.

use meshstore_api::{
    Result,
    model::{
        Principal,
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
};
use meshstore_domain::documents::access::Actor;
use meshstore_platform::security::Access;

use crate::middleware::{
    authorise::AccessCheck,
    call::Call,
    request::Request,
    required_permissions::{CollectionRequest, Collections, RequiredPermissions},
};

/// Opens a request about collections. Returns the call, the actor on whose behalf it is made, and the request.
pub(crate) async fn open<T: RequiredPermissions + CollectionRequest>(request: Request<T>) -> Result<(Call, Actor, T)> {
    let principal = request.head.principal().clone();
    let permission = match &request.head.access_check {
        Some(AccessCheck { access: Access::Of(permission, _), .. }) => *permission,
        _ => Permission::Admin,
    };
    let (mut call, request) = Call::open(request).await?;
    let (service, collections) = request.collections();
    let actor = call.authorise_actor(&principal, service, collections, permission).await?;
    Ok((call, actor, request))
}

impl Call {
    /// Determines on whose behalf the call is made, and checks the caller's rules for the collections concerned. A service needs
    /// no rule for its own collections or for those that others have granted to it, which the layer checks. Everything else needs
    /// a rule.
    ///
    /// Errors: `InvalidArgument` for an invalid name; `PermissionDenied`.
    pub(crate) async fn authorise_actor(
        &mut self,
        principal: &Principal,
        service: &str,
        collections: Collections<'_>,
        permission: Permission,
    ) -> Result<Actor> {
        let actor = Actor::new(principal, service)?;
        let Some(permit) = self.permit.take() else { return Ok(actor) };
        let actor = actor.with_roles(permit.roles().clone());
        let all_of = |owner: &str| match owner {
            "" => Resource::all(Surface::Collections),
            owner => Resource::beginning(Surface::Collections, &format!("{owner}.")),
        };
        let resource = match (principal, collections) {
            // Whoever acts as a service can do everything that the service can, and so must be allowed all of that.
            (Principal::Person(_), _) if !service.is_empty() => all_of(service),
            (_, Collections::Owner(owner) | Collections::Listed(owner)) => all_of(owner),
            (_, Collections::Collection(name)) => Resource::one(Surface::Collections, &actor.full_name(name)?),
        };
        let is_list = matches!(collections, Collections::Listed(_));
        if let Principal::Service(own) = principal {
            let (permit, by_rule) = permit.or_owner(own, Rule { permission, resource }, self.deadline).await?;
            let actor = match (by_rule, is_list) {
                (true, _) => actor.by_rule(),
                (false, true) => actor.listing_by_rules(permit.rules()?),
                (false, false) => actor,
            };
            self.permit = Some(permit);
            return Ok(actor);
        }
        if is_list && service.is_empty() {
            let all = Rule { permission, resource: resource.clone() };
            if !permit.allows(&all) {
                let permit = permit.and_any_of(all, self.deadline).await?;
                let rules = permit.rules()?;
                self.permit = Some(permit);
                return Ok(actor.listing_by_rules(rules));
            }
        }
        let permission = if service.is_empty() { permission } else { Permission::Admin };
        self.permit = Some(permit.and(Rule { permission, resource }, self.deadline).await?);
        Ok(actor)
    }
}
