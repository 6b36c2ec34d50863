//! The services that the nodes of a mesh advertise.

use std::{borrow::Borrow, collections::BTreeSet, fmt};

use crate::{
    Error, Result, limits,
    model::{
        document::Permission,
        policy::{Resource, Rule, Surface},
    },
};

/// Begins the name of a service's mailbox, and the name of a service in a rule.
pub const PREFIX: &str = "services/";
/// The length of a mesh's id.
const MESH_ID_BYTES: usize = 31;

/// An instance of a service, which a node offers for as long as it is present. Its instances of one service differ in their ports.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Service {
    /// A DNS label: 1 to 63 of `a-z`, `0-9` and `-`, without `-` at either end.
    pub name: String,
    /// The port at the node's IP address; 0 if the service is only reached by mail.
    pub port: u16,
    /// Up to 16 tags of 1 to 63 bytes.
    pub tags: Vec<String>,
    /// A service that is not ready is shown to operators, but never resolved.
    pub ready: bool,
    /// Why the store considers this instance degraded; empty if it does not. It is ignored when you advertise.
    pub problem: String,
}

impl Service {
    /// A service that is ready, and has neither a port nor tags.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), port: 0, tags: Vec::new(), ready: true, problem: String::new() }
    }

    /// Sets the port.
    #[must_use]
    pub fn port(self, port: u16) -> Self {
        Self { port, ..self }
    }

    /// Adds a tag.
    #[must_use]
    pub fn tag(mut self, tag: impl Into<String>) -> Self {
        self.tags.push(tag.into());
        self
    }

    /// Sets whether it is ready.
    #[must_use]
    pub fn ready(self, ready: bool) -> Self {
        Self { ready, ..self }
    }

    /// Whether the store has found a [problem](Self::problem) with it.
    pub fn is_degraded(&self) -> bool {
        !self.problem.is_empty()
    }

    /// All that a caller can ask for to get this instance.
    pub fn selectors(&self) -> impl Iterator<Item = Selector<'_>> {
        let tags = [None].into_iter().chain(self.tags.iter().map(|tag| Some(tag.as_str())));
        tags.map(|tag| Selector { name: &self.name, tag })
    }
}

/// Of the instances among which a caller chooses, removes the degraded ones of each service that has a healthy one. The others stay, since
/// removing them would turn an overload into an outage.
pub fn prefer_healthy<T>(instances: &mut Vec<(T, impl Borrow<Service>)>) {
    let services = || instances.iter().map(|(_, service)| -> &Service { service.borrow() });
    if !services().any(Service::is_degraded) {
        return;
    }
    let healthy: BTreeSet<String> =
        services().filter(|service| !service.is_degraded()).map(|service| service.name.clone()).collect();
    instances.retain(|(_, service)| {
        let service: &Service = service.borrow();
        !service.is_degraded() || !healthy.contains(&service.name)
    });
}

/// What a caller asks for: `NAME` for all instances of a service, or `TAG.NAME` for those with a tag.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Selector<'a> {
    /// The name of the service.
    pub name: &'a str,
    /// The tag that an instance must have, if any.
    pub tag: Option<&'a str>,
}

impl<'a> Selector<'a> {
    /// The name is what follows the last dot, since a tag may have dots, as in `v1.2.billing`. Errors: `InvalidArgument`.
    pub fn parse(text: &'a str) -> Result<Self> {
        let Some((tag, name)) = text.rsplit_once('.') else {
            check_name(text)?;
            return Ok(Self { name: text, tag: None });
        };
        check_name(name)?;
        if !is_tag(tag) {
            let rule = format!("must have a tag of 1 to {} bytes before its last dot", limits::SERVICE_NAME_BYTES);
            return Err(Error::invalid("service", text, rule));
        }
        Ok(Self { name, tag: Some(tag) })
    }

    /// Whether the instance has the name and the tag. It need not be ready.
    pub fn matches(&self, service: &Service) -> bool {
        service.name == self.name && self.tag.is_none_or(|tag| service.tags.iter().any(|other| other == tag))
    }

    /// The address of the mailbox in which the mail for these instances of a mesh waits. It has the mesh's id, so no rename moves mail.
    pub fn mailbox(&self, mesh_id: &str) -> String {
        format!("{}{self}", mailbox_prefix(mesh_id))
    }

    /// The id of the mesh and the selector to which a mailbox belongs; `None` if it is not that of a service.
    pub fn of_mailbox(address: &'a str) -> Option<(&'a str, Self)> {
        let (mesh_id, rest) = address.strip_prefix(PREFIX)?.split_at_checked(MESH_ID_BYTES)?;
        let selector = Self::parse(rest.strip_prefix('/')?).ok()?;
        mesh_id.starts_with("mesh_").then_some((mesh_id, selector))
    }
}

impl fmt::Display for Selector<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.tag {
            Some(tag) => write!(f, "{tag}.{}", self.name),
            None => f.write_str(self.name),
        }
    }
}

/// What the addresses of the mailboxes of a mesh's services begin with.
pub fn mailbox_prefix(mesh_id: &str) -> String {
    format!("{PREFIX}{mesh_id}/")
}

/// The rule that an engine needs to advertise a service in its mesh, and to get its mail.
pub fn rule(name: &str) -> Rule {
    Rule { permission: Permission::Write, resource: Resource::one(Surface::Messages, &format!("{PREFIX}{name}")) }
}

/// All services of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeServices {
    /// The id of the node.
    pub node_id: String,
    /// The token of the node's presence. The services are removed when that presence ends.
    pub token: u64,
    /// The instances, sorted by name and then by port.
    pub services: Vec<Service>,
}

/// The nodes whose services have changed up to a revision.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ChangedServices {
    /// The nodes.
    pub nodes: Vec<NodeServices>,
    /// The revision.
    pub until_revision: u64,
}

/// Whether a name is a DNS label in lower case.
pub fn is_dns_label(name: &str) -> bool {
    (1..=limits::SERVICE_NAME_BYTES).contains(&name.len())
        && name.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
        && name.trim_matches('-') == name
}

fn is_tag(tag: &str) -> bool {
    (1..=limits::SERVICE_NAME_BYTES).contains(&tag.len())
}

/// Checks the name of a service. Errors: `InvalidArgument`.
pub fn check_name(name: &str) -> Result<()> {
    let rule = "must have 1 to 63 of the characters a-z, 0-9 and -, and no - at either end";
    if is_dns_label(name) { Ok(()) } else { Err(Error::invalid("service", name, rule)) }
}

/// Checks the services of one node. Errors: `InvalidArgument`.
pub fn check(services: &[Service]) -> Result<()> {
    if services.len() > limits::NODE_SERVICES {
        let rule = format!("a node can have at most {}", limits::NODE_SERVICES);
        return Err(Error::invalid("services", services.len().to_string(), rule));
    }
    for Service { name, port, tags, .. } in services {
        check_name(name)?;
        if services.iter().filter(|other| other.name == *name && other.port == *port).count() > 1 {
            return Err(Error::invalid("service", name, format!("must not be given twice with the port {port}")));
        }
        if tags.len() > limits::SERVICE_TAGS {
            let rule = format!("a service can have at most {}", limits::SERVICE_TAGS);
            return Err(Error::invalid("tags", tags.len().to_string(), rule));
        }
        if let Some(tag) = tags.iter().find(|tag| !is_tag(tag)) {
            return Err(Error::invalid(
                "tags",
                tag,
                format!("must have 1 to {} bytes each", limits::SERVICE_NAME_BYTES),
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_name_follows_the_last_dot() {
        assert_eq!(Selector::parse("billing"), Ok(Selector { name: "billing", tag: None }));
        assert_eq!(Selector::parse("v1.2.billing"), Ok(Selector { name: "billing", tag: Some("v1.2") }));
        for text in ["", ".", ".billing", "v2.", "v2.Billing", &format!("{}.billing", "t".repeat(64))] {
            assert!(matches!(Selector::parse(text), Err(Error::InvalidArgument { .. })), "{text}");
        }
    }

    #[test]
    fn a_degraded_instance_stays_only_if_its_service_has_no_healthy_one() {
        let degraded = |name| Service { problem: "it hangs".into(), ..Service::new(name) };
        let mut instances = vec![(1, degraded("billing")), (2, Service::new("billing")), (3, degraded("shop"))];
        prefer_healthy(&mut instances);
        assert_eq!(Vec::from_iter(instances.iter().map(|(number, _)| *number)), [2, 3]);
    }

    #[test]
    fn a_selector_matches_by_name_and_tag() {
        let instance = Service::new("billing").tag("eu").tag("v2");
        for (text, expected) in [("billing", true), ("v2.billing", true), ("v1.billing", false), ("v2.shop", false)] {
            assert_eq!(Selector::parse(text).unwrap().matches(&instance), expected, "{text}");
        }
    }
}
