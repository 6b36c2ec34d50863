//! The kinds of items that [`Error::NotFound`](crate::Error::NotFound) and similar errors name.

/// A message.
pub const MESSAGE: &str = "message";
/// A shared state value.
pub const STATE: &str = "state";
/// The runtime state of a node.
pub const NODE_STATE: &str = "node state";
/// An entry of the routing table.
pub const ROUTE: &str = "route";
/// A runtime configuration value.
pub const CONFIG: &str = "config";
/// A mesh.
pub const MESH: &str = "mesh";
/// A node of a mesh.
pub const NODE: &str = "node";
/// A route between two nodes of a mesh.
pub const MESH_ROUTE: &str = "mesh route";
/// The presence of a node of a mesh.
pub const PRESENCE: &str = "presence";
/// The history of a namespace, a collection or a table.
pub const HISTORY: &str = "history";
/// A region.
pub const REGION: &str = "region";
/// The assignment of a storage node to a mesh node.
pub const LOCAL_IDENTITY: &str = "local identity";
/// A retention rule for messages.
pub const RETENTION: &str = "retention rule";
/// A consumer's claim on a message.
pub const CLAIM: &str = "claim";
/// A message that is no longer delivered.
pub const DEAD_LETTER: &str = "dead letter";
/// A member of the cluster.
pub const MEMBER: &str = "member";
/// An entry of the consensus log.
pub const LOG_ENTRY: &str = "log entry";
/// A namespace of the storage contract.
pub const NAMESPACE: &str = "namespace";
/// A value of the storage contract.
pub const VALUE: &str = "value";
/// An index on the values of a namespace.
pub const INDEX: &str = "index";
/// A collection of documents.
pub const COLLECTION: &str = "collection";
/// A document.
pub const DOCUMENT: &str = "document";
/// A grant for a collection, or for another resource.
pub const GRANT: &str = "grant";
/// A service's request for access to a collection.
pub const ACCESS_REQUEST: &str = "access request";
/// A migration of the collections of a service.
pub const MIGRATION: &str = "migration";
/// The retention of a collection's documents.
pub const DOCUMENT_RETENTION: &str = "retention of documents";
/// A file with documents that were archived.
pub const ARCHIVE: &str = "archive";
/// A role.
pub const ROLE: &str = "role";
/// A quota.
pub const QUOTA: &str = "quota";
/// A lease.
pub const LEASE: &str = "lease";
/// A mailbox's subscription to a subject.
pub const SUBSCRIPTION: &str = "subscription";
/// A ready instance of a service in a mesh.
pub const SERVICE: &str = "service";
/// A consumer of a mailbox.
pub const CONSUMER: &str = "consumer";
/// A lock that is held, or waited for.
pub const LOCK: &str = "lock";
/// A contract of the registry.
pub const CONTRACT: &str = "contract";
/// A version of a contract.
pub const CONTRACT_VERSION: &str = "contract version";
/// A schema that a contract describes.
pub const CONTRACT_SCHEMA: &str = "contract schema";
/// The result of validating data against a contract.
pub const VALIDATION: &str = "validation";
/// A run of a pipeline.
pub const RUN: &str = "run";
/// A problem with data.
pub const ISSUE: &str = "issue";
/// A comment on a contract.
pub const COMMENT: &str = "comment";
/// A request to approve a contract.
pub const APPROVAL_REQUEST: &str = "approval request";
/// Any kind that this binary does not know.
pub const ITEM: &str = "item";

/// Interns a kind that arrived in a gRPC status: returns the constant above that equals `name`, since errors hold a `&'static str`.
/// An unknown kind, perhaps from a newer node, becomes [`ITEM`]. Every new constant must be added to the list here.
pub fn known(name: &str) -> &'static str {
    let all = [
        MESSAGE,
        CLAIM,
        DEAD_LETTER,
        HISTORY,
        STATE,
        NODE_STATE,
        ROUTE,
        CONFIG,
        NAMESPACE,
        VALUE,
        INDEX,
        MESH,
        NODE,
        MESH_ROUTE,
        PRESENCE,
        REGION,
        LOCAL_IDENTITY,
        RETENTION,
        MEMBER,
        LOG_ENTRY,
        COLLECTION,
        DOCUMENT,
        GRANT,
        ACCESS_REQUEST,
        MIGRATION,
        DOCUMENT_RETENTION,
        ARCHIVE,
        ROLE,
        QUOTA,
        LEASE,
        SUBSCRIPTION,
        SERVICE,
        CONSUMER,
        LOCK,
        CONTRACT,
        CONTRACT_VERSION,
        CONTRACT_SCHEMA,
        VALIDATION,
        RUN,
        ISSUE,
        COMMENT,
        APPROVAL_REQUEST,
    ];
    all.into_iter().find(|kind| *kind == name).unwrap_or(ITEM)
}
