//! The permissions that each request needs. Most are declared with the call in `proto/` (`options.proto`), the others here.
//!
//! Permissions are checked when a handler opens its request, and not in a step of the middleware, so that a request is decoded only
//! once and the audit trail can record a refusal. A request without declared permissions does not compile, and a handler that
//! does not open its request fails `every_rpc_is_refused_without_permission`, which makes every call of the table.

use meshstore_api::{
    model::{
        document::Permission,
        history::HistoryTarget,
        kv::DEFAULT_NAMESPACE,
        policy::{Granted, Resource, Rule, Surface},
    },
    proto::v1,
};
use meshstore_platform::security::Access;
use prost::Message;
use tonic::Streaming;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

/// A request that knows which permissions it needs.
pub(crate) trait RequiredPermissions {
    /// The rules that must allow the caller to make it.
    fn required_rules(&self, access: Access) -> Vec<Rule>;
    /// A hash of the request, which is the same for all attempts of a call. `None` for streaming calls.
    fn request_hash(&self) -> Option<u64>;
}

/// A rule can stand in for a request whose handler has computed the required permission itself.
impl RequiredPermissions for Rule {
    fn required_rules(&self, _: Access) -> Vec<Rule> {
        vec![self.clone()]
    }

    fn request_hash(&self) -> Option<u64> {
        None
    }
}

/// Hashes a request with the name of its type. The field `attempt`, which comes first in each request that has one, is left out.
pub(crate) fn request_hash(name: &str, request: &impl Message) -> Option<u64> {
    hash_encoded(name, &request.encode_to_vec())
}

fn hash_encoded(name: &str, mut content: &[u8]) -> Option<u64> {
    const ATTEMPT: u8 = 0x0A;
    if content.first() == Some(&ATTEMPT) {
        content = content.get(1..)?;
        let length = prost::decode_length_delimiter(&mut content).ok()?;
        content = content.get(length..)?;
    }
    Some(xxh3_64_with_seed(content, xxh3_64(name.as_bytes())))
}

/// A single rule for the declared access, if it names a surface. The generated `needs.rs` calls this, too.
fn of(access: Access, resource: impl FnOnce(Surface) -> Resource) -> Vec<Rule> {
    match access {
        Access::Of(permission, surface) => vec![Rule { permission, resource: resource(surface) }],
        Access::Known | Access::Each(_) | Access::Peer => vec![],
    }
}

fn rule(permission: Permission, surface: Surface, name: &str) -> Rule {
    Rule { permission, resource: Resource::one(surface, name) }
}

/// Implements [`RequiredPermissions`] for requests.
macro_rules! needs {
    (|$request:ident, $access:ident| $needs:expr; $($name:ident)*) => {$(
        impl RequiredPermissions for v1::$name {
            fn required_rules(&self, $access: Access) -> Vec<Rule> {
                let $request = self;
                $needs
            }

            fn request_hash(&self) -> Option<u64> {
                request_hash(stringify!($name), self)
            }
        }
    )*};
}

fn namespace(name: &str) -> &str {
    if name.is_empty() { DEFAULT_NAMESPACE } else { name }
}

needs! {
    |request, access| {
        let rules_for = |name: &str| of(access, |surface| Resource::one(surface, namespace(name)));
        [rules_for(&request.name), rules_for(&request.other)].concat()
    };
    SwapNamespacesRequest
}

/// The collections that a request concerns.
#[derive(Clone, Copy)]
pub(crate) enum Collections<'r> {
    /// A single collection.
    Collection(&'r str),
    /// All collections of a service; of all services if empty.
    Owner(&'r str),
    /// Like `Owner`, for a list that shows only the collections for which the caller has the permission.
    Listed(&'r str),
}

/// A request about collections. Returns the service on whose behalf it is made, and the collections.
pub(crate) trait CollectionRequest {
    fn collections(&self) -> (&str, Collections<'_>);
}

macro_rules! owned {
    ($collections:ident($field:ident): $($request:ident)*) => {$(
        impl CollectionRequest for v1::$request {
            fn collections(&self) -> (&str, Collections<'_>) {
                (&self.service, Collections::$collections(&self.$field))
            }
        }
    )*};
}

include!(concat!(env!("GENERATED"), "/needs.rs"));

// Both collections belong to the same service.
impl CollectionRequest for v1::SwapCollectionsRequest {
    fn collections(&self) -> (&str, Collections<'_>) {
        let owner = self.collection.split_once('.').map_or(self.service.as_str(), |(owner, _)| owner);
        (&self.service, Collections::Owner(owner))
    }
}

/// Requests that concern all collections of a service, whoever makes them.
macro_rules! of_a_service {
    ($($request:ident)*) => {$(
        impl CollectionRequest for v1::$request {
            fn collections(&self) -> (&str, Collections<'_>) {
                ("", Collections::Owner(&self.service))
            }
        }
    )*};
}

of_a_service!(BeginMigrationRequest UndoMigrationRequest SteerMigrationRequest ListMigrationsRequest);

/// The permissions required to send or store a message: to write as its sender, and as the origin that it names.
pub(crate) fn message_rules(message: Option<&v1::Message>) -> impl Iterator<Item = Rule> {
    let sender = rule(Permission::Write, Surface::Messages, message.map_or("", |message| &message.from));
    [sender].into_iter().chain(origin_rule(message.and_then(|message| message.envelope.as_deref())))
}

fn origin_rule(envelope: Option<&v1::Envelope>) -> Option<Rule> {
    let origin = &envelope?.origin;
    (!origin.is_empty()).then(|| rule(Permission::Write, Surface::Messages, origin))
}

fn outgoing_rules(messages: &[v1::OutgoingMessage]) -> impl Iterator<Item = Rule> {
    messages.iter().flat_map(|outgoing| message_rules(outgoing.message.as_ref()))
}

/// The resource for the messages to a receiver or, if none is given, from a sender. All messages if neither is given.
fn messages_of(to: Option<&String>, from: Option<&String>) -> Resource {
    to.or(from).map_or_else(|| Resource::all(Surface::Messages), |name| Resource::one(Surface::Messages, name))
}

needs!(|request, _access| message_rules(request.message.as_ref()).collect(); StoreMessageRequest);
needs!(|request, access| of(access, |_| messages_of(request.to.as_ref(), request.from.as_ref())); ListMessagesRequest);

needs! {
    |request, _access| match request.messages.is_empty() {
        true => message_rules(None).collect(),
        false => outgoing_rules(&request.messages).collect(),
    };
    SendRequest
}

needs! {
    |request, access| {
        let mailbox = of(access, |surface| Resource::one(surface, &request.mailbox));
        let transaction = transaction_rules(&request.preconditions, &request.changes);
        mailbox.into_iter().chain(outgoing_rules(&request.send)).chain(transaction).collect()
    };
    AckRequest
}

fn mail_rules(mail: &v1::Mail) -> impl Iterator<Item = Rule> {
    let subject = mail.envelope.as_ref().map(|envelope| &envelope.subject).filter(|subject| !subject.is_empty());
    let publishing =
        subject.map(|subject| Rule { permission: Permission::Write, resource: Resource::subjects(subject) });
    message_rules(mail.message.as_ref()).chain(origin_rule(mail.envelope.as_ref())).chain(publishing)
}

needs! {
    |request, _access| {
        let v1::CommitMailRequest { mailbox, claims, mail, preconditions, changes, unchanged, .. } = request;
        // A request without mail must require a permission, too.
        let consuming = (!claims.is_empty() || mail.is_empty()).then(|| rule(Permission::Write, Surface::Messages, mailbox));
        let unchanged = unchanged.iter().filter_map(|one| extent_rule(one.extent.as_ref()?));
        let transaction = transaction_rules(preconditions, changes).chain(unchanged);
        consuming.into_iter().chain(mail.iter().flat_map(mail_rules)).chain(transaction).collect()
    };
    CommitMailRequest
}

needs! {
    |request, _access| {
        let sender = rule(Permission::Write, Surface::Messages, &request.sender);
        [sender].into_iter().chain(request.mail.iter().flat_map(mail_rules)).collect()
    };
    SendFromOutboxRequest
}

needs! {
    |request, _access| {
        let v1::Subscription { mailbox, subject, .. } = request.subscription.clone().unwrap_or_default();
        vec![rule(Permission::Write, Surface::Messages, &mailbox), Rule { permission: Permission::Read, resource: Resource::subjects(&subject) }]
    };
    SubscribeRequest
}

// These show the mailboxes that the caller may read. Their handlers call `Call::readable_mailboxes`.
needs! {
    |_request, _access| vec![];
    ListMailboxesRequest CountMailboxesRequest ListMailboxActivityRequest TraceMessageRequest
}

needs! {
    |request, access| match request.mailbox.is_empty() {
        true => vec![],
        false => of(access, |surface| Resource::one(surface, &request.mailbox)),
    };
    ListSubscriptionsRequest
}

// These name a message by its id, so its sender and receiver are not known yet. Their handlers call `Call::require_message`.
needs!(|_request, _access| vec![]; GetMessageRequest DeleteMessageRequest ReadLargeMessageRequest);

// The handler checks the sender, which is in the first frame.
impl RequiredPermissions for Streaming<v1::StoreLargeMessageRequest> {
    fn required_rules(&self, _: Access) -> Vec<Rule> {
        vec![]
    }

    fn request_hash(&self) -> Option<u64> {
        None
    }
}

// The permissions are checked for each call of the transaction.
needs!(|_request, _access| vec![]; CommitTransactionRequest BatchRequest);

// Joining also needs the right to renew leases. Without it a caller could replace the node's process, but not stay present itself.
// The handlers require the rules for services, which depend on what the engine has advertised before.
needs! {
    |request, _access| vec![
        rule(Permission::Write, Surface::NodeState, &request.node),
        Rule { permission: Permission::Write, resource: Resource::all(Surface::Leases) },
    ];
    JoinPresenceRequest StartEngineRequest
}
needs!(|request, _access| vec![rule(Permission::Write, Surface::NodeState, &request.node)]; AdvertiseRequest);

// The Raft log contains writes of all surfaces.
needs! {
    |_request, _access| vec![Rule { permission: Permission::Read, resource: Resource::everything() }];
    ReadRaftRequest
}

impl RequiredPermissions for v1::TransactRequest {
    fn required_rules(&self, _: Access) -> Vec<Rule> {
        let unchanged = self.unchanged.iter().filter_map(|one| extent_rule(one.extent.as_ref()?));
        transaction_rules(&self.preconditions, &self.changes).chain(unchanged).collect()
    }

    fn request_hash(&self) -> Option<u64> {
        request_hash("TransactRequest", self)
    }
}

fn transaction_rules(preconditions: &[v1::Precondition], changes: &[v1::Change]) -> impl Iterator<Item = Rule> {
    let conditions = preconditions.iter().filter_map(|one| record_rule(Permission::Read, one.record.as_ref()));
    conditions.chain(changes.iter().filter_map(|one| one.change.as_ref()).flat_map(change_rules))
}

/// `None` if no record is named. Such a request is refused later.
fn record_rule(permission: Permission, record: Option<&v1::RecordId>) -> Option<Rule> {
    use v1::record_id::Record;
    Some(match record?.record.as_ref()? {
        Record::Message(_) => Rule { permission, resource: Resource::all(Surface::Messages) },
        Record::State(key) => rule(permission, Surface::State, key),
        Record::NodeState(node_id) => rule(permission, Surface::NodeState, node_id),
        Record::Route(destination) => rule(permission, Surface::Routes, destination),
        Record::Config(key) => rule(permission, Surface::Config, key),
        Record::LogEntry(entry) => rule(permission, Surface::Logs, &entry.group),
    })
}

fn extent_rule(extent: &v1::Extent) -> Option<Rule> {
    use v1::extent::Extent;
    let resource = match extent.extent.as_ref()? {
        Extent::StatePrefix(prefix) => Resource::beginning(Surface::State, prefix),
        Extent::NodeStates(_) => Resource::all(Surface::NodeState),
        Extent::RoutePrefix(prefix) => Resource::beginning(Surface::Routes, prefix),
        Extent::ConfigPrefix(prefix) => Resource::beginning(Surface::Config, prefix),
        Extent::Messages(_) => Resource::all(Surface::Messages),
        Extent::LogEntries(range) => Resource::one(Surface::Logs, &range.group),
    };
    Some(Rule { permission: Permission::Read, resource })
}

fn change_rules(change: &v1::change::Change) -> Vec<Rule> {
    use v1::change::Change;
    let write = |surface, name: &str| vec![rule(Permission::Write, surface, name)];
    match change {
        Change::StoreMessage(message) => message_rules(Some(message)).collect(),
        Change::PutState(value) => write(Surface::State, &value.key),
        Change::SaveNodeState(value) => write(Surface::NodeState, &value.key),
        Change::SaveRoute(value) => write(Surface::Routes, &value.key),
        Change::SaveConfig(value) => write(Surface::Config, &value.key),
        Change::Delete(deleted) => record_rule(Permission::Write, Some(deleted)).into_iter().collect(),
        Change::AppendEntry(entry) => write(Surface::Logs, &entry.group),
    }
}

impl RequiredPermissions for v1::WatchRequest {
    fn required_rules(&self, _: Access) -> Vec<Rule> {
        use v1::{watch_keys::Keys, watch_request::What};
        let keys = |surface, keys: &v1::WatchKeys| match &keys.keys {
            Some(Keys::Key(key)) => Resource::one(surface, key),
            Some(Keys::Prefix(prefix)) => Resource::beginning(surface, prefix),
            None => Resource::all(surface),
        };
        let resource = match &self.what {
            Some(What::Values(values)) => Resource::one(Surface::Namespaces, namespace(&values.namespace)),
            Some(What::Messages(_)) => Resource::all(Surface::Messages),
            Some(What::Mailbox(v1::WatchMailbox { to, from })) => messages_of(to.as_ref(), from.as_ref()),
            Some(What::State(selection)) => keys(Surface::State, selection),
            Some(What::NodeStates(selection)) => keys(Surface::NodeState, selection),
            Some(What::Routes(selection)) => keys(Surface::Routes, selection),
            Some(What::Config(selection)) => keys(Surface::Config, selection),
            Some(What::Topology(_) | What::Graph(_)) => Resource::all(Surface::Topology),
            // Checked by the data broker.
            Some(What::Documents(_)) | None => return vec![],
        };
        vec![Rule { permission: Permission::Read, resource }]
    }

    fn request_hash(&self) -> Option<u64> {
        None
    }
}

/// The rule for the history of a target, or of one of its keys.
fn history_rules(permission: Permission, target: &str, key: Option<&str>) -> Vec<Rule> {
    let resource = match (target.parse(), key) {
        (Err(_), _) => Resource::everything(),
        // Checked by the data broker.
        (Ok(HistoryTarget::Collection(_)), _) => return vec![],
        (Ok(HistoryTarget::Namespace(name)), _) => Resource::one(Surface::Namespaces, &name),
        // Grants for messages name mailboxes, not ids.
        (Ok(table @ HistoryTarget::Messages), _) | (Ok(table), None) => Resource::all(table.surface()),
        (Ok(table), Some(key)) => Resource::one(table.surface(), key),
    };
    vec![Rule { permission, resource }]
}

needs! {
    |request, _access| history_rules(Permission::Admin, &request.target, None);
    KeepHistoryRequest DropHistoryRequest CompactHistoryRequest
}
needs!(|request, _access| history_rules(Permission::Read, &request.target, None); ShowHistoryRequest);
needs!(|request, _access| history_rules(Permission::Read, &request.target, Some(&request.key)); ListChangesRequest);

// An erasure discards the history of all data.
needs!(|_request, _access| vec![Rule { permission: Permission::Admin, resource: Resource::everything() }]; EraseRequest);

// Whoever can change a role can gain any permission.
needs! {
    |_request, _access| vec![Rule { permission: Permission::Admin, resource: Resource::everything() }];
    PutRoleRequest DeleteRoleRequest
}

// Whoever administers a resource may grant access to it.
needs! {
    |request, _access| {
        let resource = match request.granted.parse() {
            Ok(Granted::Rule(rule)) => rule.resource,
            Ok(Granted::Role(_)) | Err(_) => Resource::everything(),
        };
        vec![Rule { permission: Permission::Admin, resource }]
    };
    GrantPolicyRequest RevokePolicyRequest
}
