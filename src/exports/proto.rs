//! The wire protocol, for programs that use gRPC directly.
//!
//! [`v1`] has the generated messages, clients and servers. `From` and `TryFrom` convert between messages and the types of
//! [`model`](crate::model), and [`status`] converts between an [`Error`](crate::Error) and a gRPC status.

#[doc(hidden)]
pub use meshstore_api::proto::ReadResponse;
pub use meshstore_api::proto::{FILE_DESCRIPTORS, error_from_status, status_from_error};

#[doc(hidden)]
pub use crate::proto::convert::{
    audit, consensus_log, documents, documents as broker, insight, kv, kv as storage, large, lease, migrations, policy,
    query, registry, topology, watch,
};

#[doc(hidden)]
pub mod convert {
    pub use meshstore_api::proto::convert::{
        ReadResponse, expected, list_messages_request, read_header, required, stored, version_of,
    };

    pub mod audit {}

    pub mod consensus_log {
        pub use meshstore_api::proto::convert::consensus_log::raft_part;
    }

    pub mod documents {
        pub use meshstore_api::proto::convert::documents::{permission, projection};
    }

    pub mod insight {}

    pub mod kv {
        pub use meshstore_api::proto::convert::kv::{condition, isolation};
    }

    pub mod large {
        pub use meshstore_api::proto::convert::large::{first_frame, next_chunk};
    }

    pub mod lease {
        pub use meshstore_api::proto::convert::lease::{FENCE, fence, fence_header};
    }

    pub mod list {
        pub use meshstore_api::proto::convert::list::convert;
    }

    pub mod migrations {}

    pub mod policy {
        pub use meshstore_api::proto::convert::policy::parsed;
    }

    pub mod presence {
        pub use meshstore_api::proto::convert::presence::{link_reports, links};
    }

    pub mod query {
        pub use meshstore_api::proto::convert::query::{fields, filter};
    }

    pub mod registry {
        pub use meshstore_api::proto::convert::registry::{Commands, Questions};
    }

    pub mod topology {
        pub use meshstore_api::proto::convert::topology::{
            edits, for_wire, mesh_fields, page, spec, spec_message, stored_mesh, stored_node, stored_region,
            stored_route,
        };
    }

    pub mod watch {}
}

#[cfg(feature = "server")]
pub mod json {
    //! Converts messages between protobuf and JSON, by the descriptors of the protos.
    //!
    //! The mapping is protobuf's own: names are in camel case (those of the protos are read, too), 64-bit numbers are strings, and
    //! bytes are Base64. Two choices are for people who type and read it: an unknown field is refused, since it is most likely a
    //! misspelled option, and fields are written even if they are 0, false or empty.

    pub use meshstore_api::proto::json::{descriptors, from_protobuf, method, reflect, to_protobuf};
}

pub mod status {
    //! Conversions between [`Error`](crate::Error) and gRPC statuses.
    //!
    //! Every status made by a node has a `google.rpc.ErrorInfo` with the domain `meshstore`. Its `reason` names the variant, and its
    //! metadata holds the fields. Standard details for generic tools are added (`BadRequest`, `ResourceInfo`, `RetryInfo`). A status
    //! without that `ErrorInfo` comes from the transport, a proxy or the gRPC library, which cannot know whether the call was
    //! executed. It becomes [`Error::Unknown`](crate::Error::Unknown), unless its code leaves no doubt.
    //!
    //! Texts are shortened, so that a status always fits into the 8 KiB of headers that common clients accept.

    #[doc(hidden)]
    pub use meshstore_api::proto::status::is_of_address;
    pub use meshstore_api::proto::status::{
        CA, DOMAIN, ENDPOINT, UNKNOWN_CALL, at_http_address, at_peer_address, error_from_status, is_endpoint_error,
        speaks_tls, status_from_error,
    };
}

/// The gRPC service `Storage` as Rust traits, so that a request reaches its handler without being encoded.
pub mod storage_service {
    pub use meshstore_api::proto::storage_service::{StorageRequest, StorageService};
}

pub mod v1 {
    //! The code that is generated from `proto/meshstore/v1`. The servers need the feature `server`.
    //!
    //! Each method of a service trait has a default that returns `UNIMPLEMENTED`. Each message struct keeps exactly the
    //! fields that it had when it was first released. To use fields that the protos gain later, use the
    //! [client](crate::client), or generate your own code.

    pub use meshstore_api::proto::v1::{
        AccessGrant, AccessRequest, AckRequest, AckResponse, AcquireLockRequest, AcquireLockResponse,
        ActOnRegistryItemRequest, AddMemberRequest, AddRegionRequest, AddRouteRequest, AdoptRequest, AdoptResponse,
        AggregateRequest, AggregateResponse, AppendEntryRequest, AppendRequest, AppendResponse, AppendToRaftRequest,
        AppendToRaftResponse, AppendedEntry, AppliedInfo, ApplyFailure, ApplyManifestRequest, ApplyManifestResponse,
        ApplyRequest, ApplyResponse, Archive, AttachedKey, Attempt, AttributesChange, AuditFlaw, AuditOutcome,
        AuditedOperation, BackupFailure, BackupHead, BackupPart, BackupRequest, BackupTrial, BeginMigrationRequest,
        BeginMigrationResponse, BeginTransactionRequest, BeginTransactionResponse, CallHeader, CallOptions, CallStatus,
        Change, Claim, ClearDocumentRetentionRequest, CloseSessionRequest, CloseSessionResponse, Collection,
        CollectionSettings, CollectionSize, CommitTransactionRequest, CompactHistoryRequest, ConfigChange,
        ConfigureMailboxRequest, ConfigureRegistryRequest, ConfirmRequest, CountDocumentsRequest,
        CountDocumentsResponse, CountMailboxesRequest, CountMailboxesResponse, CreateIndexRequest,
        CreateNamespaceRequest, CreateRegistryItemRequest, CreatedResponse, Credential, DeadLetter,
        DecideAccessRequestRequest, DeclaredCollection, DeleteConfigRequest, DeleteDocumentsRequest,
        DeleteDocumentsResponse, DeleteEntriesRequest, DeleteMeshRequest, DeleteMeshRouteRequest, DeleteMessageRequest,
        DeleteNamespaceRequest, DeleteNodeStateRequest, DeleteQuotaRequest, DeleteRegionRequest,
        DeleteRegistryItemRequest, DeleteResult, DeleteRetentionRequest, DeleteRoleRequest, DeleteRouteRequest,
        DeleteStateRequest, Delivery, DiffContractRequest, DiffRequest, DiffResponse, DiskSpace, DistinctRequest,
        DistinctResponse, Document, DocumentChange, DocumentIndex, DocumentIndexStatus, DocumentIndexes,
        DocumentRetention, DropCollectionRequest, DropHistoryRequest, DropIndexRequest, Edit, EncryptionStatus,
        EraseRequest, EvictNodeRequest, ExamineRequest, ExamineResponse, ExplainPolicyRequest, ExplainPolicyResponse,
        ExtendRequest, Extent, Fence, FetchSnapshotRequest, FieldCondition, Filter, FilterList, FilterOperator,
        FindAndUpdateRequest, FindAndUpdateResponse, FindRequest, FindResponse, FinishUpgradeRequest, FollowsRequest,
        FollowsResponse, Frame, GetConfigRequest, GetConfigResponse, GetDocumentRequest, GetDocumentResponse,
        GetEntryRequest, GetEntryResponse, GetLocalIdentityRequest, GetLocalIdentityResponse, GetMessageRequest,
        GetMessageResponse, GetMetadataRequest, GetMetadataResponse, GetNodeStateRequest, GetNodeStateResponse,
        GetRegistryItemRequest, GetRegistrySettingsRequest, GetRetentionRequest, GetRetentionResponse, GetRouteRequest,
        GetRouteResponse, GetRoutesForNodeRequest, GetRoutesForNodeResponse, GetStateRequest, GetStateResponse,
        GetValidationStatisticsRequest, GrantAccessRequest, GrantLeaseRequest, GrantLeaseResponse, GrantPolicyRequest,
        GraphChange, HeldRule, HistoryEntry, HistoryLimits, HistoryRequest, HistoryResponse, IdentifyRequest,
        IdentifyResponse, IndexAccess, IndexInfo, IndexUse, InsertRequest, InsertResponse, InsertResult, Isolation,
        IssuerReport, JoinMeshRequest, JoinPresenceRequest, JoinPresenceResponse, JoinRequest, JoinResponse, JsonValue,
        KeepAliveRequest, KeepAliveResponse, KeepHistoryRequest, KeepSessionRequest, KeepSessionResponse, KeptLease,
        KeyspaceStatus, LargeContent, LargeMessageHeader, LeaseInfo, LeaveMeshRequest, LinkReport,
        ListAccessRequestsRequest, ListAccessRequestsResponse, ListArchivesRequest, ListArchivesResponse,
        ListAuditRequest, ListAuditResponse, ListChangesRequest, ListChangesResponse, ListCollectionsRequest,
        ListCollectionsResponse, ListConfigKeysRequest, ListConfigKeysResponse, ListDeadLettersRequest,
        ListDeadLettersResponse, ListEntriesRequest, ListEntriesResponse, ListGrantsRequest, ListGrantsResponse,
        ListIndexesRequest, ListIndexesResponse, ListLeasesRequest, ListLeasesResponse, ListMailboxesRequest,
        ListMailboxesResponse, ListMembersRequest, ListMembersResponse, ListMeshesRequest, ListMeshesResponse,
        ListMessagesRequest, ListMessagesResponse, ListMigrationsRequest, ListMigrationsResponse,
        ListNamespacesRequest, ListNamespacesResponse, ListNodeStatesRequest, ListNodeStatesResponse, ListNodesRequest,
        ListNodesResponse, ListPolicyGrantsRequest, ListPolicyGrantsResponse, ListQuotasRequest, ListQuotasResponse,
        ListRegionsRequest, ListRegionsResponse, ListRegistryItemsRequest, ListRetentionRequest, ListRetentionResponse,
        ListRolesRequest, ListRolesResponse, ListRoutesRequest, ListRoutesResponse, ListSizesRequest,
        ListSizesResponse, ListStateRequest, ListStateResponse, LockHolder, LogEntry, LogEntryId, LogEntryRange,
        MailboxSettings, MailboxStatus, MailboxTotals, MatchNamespacesRequest, MatchNamespacesResponse, Member,
        MemberResponse, MemberStatus, MeshFields, MeshInfo, Message, MessageChange, MessageChunk, Migration,
        MigrationProgress, MigrationState, MigrationSteer, Misfit, ModifyMeshRequest, ModifyNamespaceRequest,
        ModifyNodeRequest, ModifyRegionRequest, ModifyRouteRequest, MultiplexRequest, MultiplexResponse,
        MultiplexedAnswer, MultiplexedCall, NackRequest, NamespaceChange, NamespaceInfo, NamespaceSettings,
        NamespacedKey, NodeFields, NodeInfo, NodeLinks, NodePair, NodeSelector, NodeSpec, NodeStateChange, Note,
        ObserveLockRequest, OpenSessionRequest, OpenSessionResponse, OutgoingMessage, PageRequest, PastChange,
        PastSize, PathInfo, PathsRequest, PathsResponse, PendingChange, Permission, PlannedChange, PolicyGrant,
        Precondition, PresenceInfo, Projection, PromoteMemberRequest, Pulse, PushContractRequest, PutQuotaRequest,
        PutRoleRequest, PutStateRequest, QueryExplanation, QueryShape, Quota, RaftBatch, RaftEntry, RaftMembership,
        RaftOperation, RaftProposal, RaftVoters, ReadArchiveRequest, ReadArchiveResponse, ReadHeader, ReadIndexRequest,
        ReadIndexResponse, ReadLargeMessageRequest, ReadLargeMessageResponse, ReadOptions, ReadRaftRequest,
        ReadRaftResponse, RebuildCatalogRequest, ReceiveRequest, ReceiveResponse, RecordId, RedriveRequest,
        RedriveResponse, RegionFields, RegionInfo, RegistryItem, RegistryItems, RejectRequest, ReleaseLockRequest,
        RemoveMemberRequest, RemovedMember, ReplaceRequest, ReportAppliedRequest, ReportLinksRequest,
        ReportLinksResponse, ReportRevisionRequest, RequestCollectionRequest, RequestCollectionResponse, RequestState,
        RequestedAccess, Retention, RevokeAccessRequest, RevokeLeaseRequest, RevokePolicyRequest, Role,
        RollbackRequest, RollbackTransactionRequest, RollbackTransactionResponse, RotateKeyRequest, RoundTrip,
        RouteChange, RouteFields, RouteInfo, RouteSpec, RunningBackup, SaveConfigRequest, SaveNodeStateRequest,
        SaveRouteRequest, ScheduledBackup, ScheduledBackups, SearchContractsRequest, SeedMeshRequest, SeedMeshResponse,
        SendRequest, SendResponse, SentMessage, SetDocumentRetentionRequest, SetLocalIdentityRequest,
        SetMetadataRequest, SetResult, SetRetentionRequest, SetValue, ShowAppliedRequest, ShowAppliedResponse,
        ShowCollectionRequest, ShowCollectionResponse, ShowDocumentRetentionRequest, ShowDocumentRetentionResponse,
        ShowErasureRequest, ShowErasureResponse, ShowGraphRequest, ShowGraphResponse, ShowHistoryRequest,
        ShowHistoryResponse, ShowLeaseRequest, ShowLeaseResponse, ShowLockRequest, ShowLockResponse,
        ShowMailboxRequest, ShowMailboxResponse, ShowMeshRequest, ShowMeshResponse, ShowNamespaceRequest,
        ShowNamespaceResponse, ShowNodeRequest, ShowNodeResponse, ShowPresenceRequest, ShowPresenceResponse,
        ShowQueriesRequest, ShowQueriesResponse, ShowTopologyRequest, ShowTopologyResponse, SnapshotChunk, SortField,
        StateChange, StateHashRequest, StateHashResponse, StateValue, StatusRequest, StatusResponse,
        SteerMigrationRequest, StorageClearRequest, StorageCountRequest, StorageCountResponse,
        StorageDeleteManyRequest, StorageDeleteManyResponse, StorageDeleteRequest, StorageDeleteResponse,
        StorageDeletion, StorageEntry, StorageGetManyRequest, StorageGetManyResponse, StorageGetRequest,
        StorageGetResponse, StorageHasRequest, StorageHasResponse, StorageHistoryRequest, StorageHistoryResponse,
        StorageIncrementRequest, StorageIncrementResponse, StorageListRequest, StorageListResponse, StorageMetadata,
        StorageQueryRequest, StorageQueryResponse, StorageRestoreRequest, StorageSetManyRequest,
        StorageSetManyResponse, StorageSetRequest, StorageSetResponse, StorageStatusRequest, StorageStatusResponse,
        StorageTimeToLiveRequest, StorageTimeToLiveResponse, StorageValue, StorageVersion, StoreLargeMessageRequest,
        StoreMessageRequest, SwapCollectionsRequest, SwapNamespacesRequest, TextIndex, TlsReport, TopologyItem,
        TopologySpec, TransactRequest, TransactResponse, TransferLeadershipRequest, TypedField, Unchanged,
        UndoMigrationRequest, UpdateMemberRequest, UpdateRequest, UpdateResponse, ValidateCollectionRequest,
        ValidateCollectionResponse, ValueChange, ValueTimeToLive, VerifyAuditRequest, VerifyAuditResponse, Version,
        WaitUntilAppliedRequest, WatchChange, WatchChanges, WatchContent, WatchDocuments, WatchGraph, WatchKeys,
        WatchMailbox, WatchProgress, WatchRequest, WatchResponse, WatchStarted, WatchTopology, WatchValues,
        WhoAmIRequest, WhoAmIResponse, WriteCondition, WriteResponse,
    };

    /// The enums of [`AttachedKey`].
    pub mod attached_key {
        pub use meshstore_api::proto::v1::attached_key::Key;
    }

    /// The client of the service `Audit`.
    pub mod audit_client {
        pub use meshstore_api::proto::v1::audit_client::AuditClient;
    }

    /// The server of the service `Audit`.
    #[cfg(feature = "server")]
    pub mod audit_server {
        pub use meshstore_api::proto::v1::audit_server::{Audit, AuditServer, SERVICE_NAME};
    }

    /// The enums of [`BackupPart`].
    pub mod backup_part {
        pub use meshstore_api::proto::v1::backup_part::Part;
    }

    /// The client of the service `Broker`.
    pub mod broker_client {
        pub use meshstore_api::proto::v1::broker_client::BrokerClient;
    }

    /// The server of the service `Broker`.
    #[cfg(feature = "server")]
    pub mod broker_server {
        pub use meshstore_api::proto::v1::broker_server::{Broker, BrokerServer, SERVICE_NAME};
    }

    /// The enums of [`CallOptions`].
    pub mod call_options {
        pub use meshstore_api::proto::v1::call_options::{Permission, Surface};
    }

    /// The client of the service `Calls`.
    pub mod calls_client {
        pub use meshstore_api::proto::v1::calls_client::CallsClient;
    }

    /// The server of the service `Calls`.
    #[cfg(feature = "server")]
    pub mod calls_server {
        pub use meshstore_api::proto::v1::calls_server::{Calls, CallsServer, SERVICE_NAME};
    }

    /// The enums of [`Change`].
    pub mod change {
        pub use meshstore_api::proto::v1::change::Change;
    }

    /// The client of the service `Cluster`.
    pub mod cluster_client {
        pub use meshstore_api::proto::v1::cluster_client::ClusterClient;
    }

    /// The server of the service `Cluster`.
    #[cfg(feature = "server")]
    pub mod cluster_server {
        pub use meshstore_api::proto::v1::cluster_server::{Cluster, ClusterServer, SERVICE_NAME};
    }

    /// The client of the service `ConsensusLog`.
    pub mod consensus_log_client {
        pub use meshstore_api::proto::v1::consensus_log_client::ConsensusLogClient;
    }

    /// The server of the service `ConsensusLog`.
    #[cfg(feature = "server")]
    pub mod consensus_log_server {
        pub use meshstore_api::proto::v1::consensus_log_server::{ConsensusLog, ConsensusLogServer, SERVICE_NAME};
    }

    /// The client of the service `Erasure`.
    pub mod erasure_client {
        pub use meshstore_api::proto::v1::erasure_client::ErasureClient;
    }

    /// The server of the service `Erasure`.
    #[cfg(feature = "server")]
    pub mod erasure_server {
        pub use meshstore_api::proto::v1::erasure_server::{Erasure, ErasureServer, SERVICE_NAME};
    }

    /// The enums of [`Extent`].
    pub mod extent {
        pub use meshstore_api::proto::v1::extent::Extent;
    }

    /// The enums of [`Filter`].
    pub mod filter {
        pub use meshstore_api::proto::v1::filter::Filter;
    }

    /// The enums of [`GraphChange`].
    pub mod graph_change {
        pub use meshstore_api::proto::v1::graph_change::Item;
    }

    /// The client of the service `History`.
    pub mod history_client {
        pub use meshstore_api::proto::v1::history_client::HistoryClient;
    }

    /// The enums of [`HistoryEntry`].
    pub mod history_entry {
        pub use meshstore_api::proto::v1::history_entry::Cause;
    }

    /// The server of the service `History`.
    #[cfg(feature = "server")]
    pub mod history_server {
        pub use meshstore_api::proto::v1::history_server::{History, HistoryServer, SERVICE_NAME};
    }

    /// The client of the service `Insight`.
    pub mod insight_client {
        pub use meshstore_api::proto::v1::insight_client::InsightClient;
    }

    /// The server of the service `Insight`.
    #[cfg(feature = "server")]
    pub mod insight_server {
        pub use meshstore_api::proto::v1::insight_server::{Insight, InsightServer, SERVICE_NAME};
    }

    /// The client of the service `Lease`.
    pub mod lease_client {
        pub use meshstore_api::proto::v1::lease_client::LeaseClient;
    }

    /// The server of the service `Lease`.
    #[cfg(feature = "server")]
    pub mod lease_server {
        pub use meshstore_api::proto::v1::lease_server::{Lease, LeaseServer, SERVICE_NAME};
    }

    /// The client of the service `Lock`.
    pub mod lock_client {
        pub use meshstore_api::proto::v1::lock_client::LockClient;
    }

    /// The server of the service `Lock`.
    #[cfg(feature = "server")]
    pub mod lock_server {
        pub use meshstore_api::proto::v1::lock_server::{Lock, LockServer, SERVICE_NAME};
    }

    /// The client of the service `Mailbox`.
    pub mod mailbox_client {
        pub use meshstore_api::proto::v1::mailbox_client::MailboxClient;
    }

    /// The server of the service `Mailbox`.
    #[cfg(feature = "server")]
    pub mod mailbox_server {
        pub use meshstore_api::proto::v1::mailbox_server::{Mailbox, MailboxServer, SERVICE_NAME};
    }

    /// The enums of [`MailboxSettings`].
    pub mod mailbox_settings {
        pub use meshstore_api::proto::v1::mailbox_settings::WhenFull;
    }

    /// The client of the service `Mesh`.
    pub mod mesh_client {
        pub use meshstore_api::proto::v1::mesh_client::MeshClient;
    }

    /// The server of the service `Mesh`.
    #[cfg(feature = "server")]
    pub mod mesh_server {
        pub use meshstore_api::proto::v1::mesh_server::{Mesh, MeshServer, SERVICE_NAME};
    }

    /// The client of the service `Migrations`.
    pub mod migrations_client {
        pub use meshstore_api::proto::v1::migrations_client::MigrationsClient;
    }

    /// The server of the service `Migrations`.
    #[cfg(feature = "server")]
    pub mod migrations_server {
        pub use meshstore_api::proto::v1::migrations_server::{Migrations, MigrationsServer, SERVICE_NAME};
    }

    /// The enums of [`NamespaceChange`].
    pub mod namespace_change {
        pub use meshstore_api::proto::v1::namespace_change::Kind;
    }

    /// The enums of [`PathsRequest`].
    pub mod paths_request {
        pub use meshstore_api::proto::v1::paths_request::Metric;
    }

    #[doc(hidden)]
    pub mod peer_client {
        pub use meshstore_api::proto::v1::peer_client::PeerClient;
    }

    #[cfg(feature = "server")]
    #[doc(hidden)]
    pub mod peer_server {
        pub use meshstore_api::proto::v1::peer_server::{Peer, PeerServer, SERVICE_NAME};
    }

    /// The client of the service `Policy`.
    pub mod policy_client {
        pub use meshstore_api::proto::v1::policy_client::PolicyClient;
    }

    /// The server of the service `Policy`.
    #[cfg(feature = "server")]
    pub mod policy_server {
        pub use meshstore_api::proto::v1::policy_server::{Policy, PolicyServer, SERVICE_NAME};
    }

    /// The enums of [`Precondition`].
    pub mod precondition {
        pub use meshstore_api::proto::v1::precondition::Condition;
    }

    /// The client of the service `Presence`.
    pub mod presence_client {
        pub use meshstore_api::proto::v1::presence_client::PresenceClient;
    }

    /// The server of the service `Presence`.
    #[cfg(feature = "server")]
    pub mod presence_server {
        pub use meshstore_api::proto::v1::presence_server::{Presence, PresenceServer, SERVICE_NAME};
    }

    /// The enums of [`QueryExplanation`].
    pub mod query_explanation {
        pub use meshstore_api::proto::v1::query_explanation::Access;
    }

    /// The enums of [`RaftEntry`].
    pub mod raft_entry {
        pub use meshstore_api::proto::v1::raft_entry::Payload;
    }

    /// The enums of [`ReadLargeMessageResponse`].
    pub mod read_large_message_response {
        pub use meshstore_api::proto::v1::read_large_message_response::Frame;
    }

    /// The enums of [`ReadOptions`].
    pub mod read_options {
        pub use meshstore_api::proto::v1::read_options::Mode;
    }

    /// The enums of [`RecordId`].
    pub mod record_id {
        pub use meshstore_api::proto::v1::record_id::Record;
    }

    /// The client of the service `Registry`.
    pub mod registry_client {
        pub use meshstore_api::proto::v1::registry_client::RegistryClient;
    }

    /// The server of the service `Registry`.
    #[cfg(feature = "server")]
    pub mod registry_server {
        pub use meshstore_api::proto::v1::registry_server::{Registry, RegistryServer, SERVICE_NAME};
    }

    /// The client of the service `Session`.
    pub mod session_client {
        pub use meshstore_api::proto::v1::session_client::SessionClient;
    }

    /// The server of the service `Session`.
    #[cfg(feature = "server")]
    pub mod session_server {
        pub use meshstore_api::proto::v1::session_server::{SERVICE_NAME, Session, SessionServer};
    }

    /// The enums of [`SnapshotChunk`].
    pub mod snapshot_chunk {
        pub use meshstore_api::proto::v1::snapshot_chunk::Part;
    }

    /// The client of the service `Storage`.
    pub mod storage_client {
        pub use meshstore_api::proto::v1::storage_client::StorageClient;
    }

    /// The server of the service `Storage`.
    #[cfg(feature = "server")]
    pub mod storage_server {
        pub use meshstore_api::proto::v1::storage_server::{SERVICE_NAME, Storage, StorageServer};
    }

    /// The enums of [`StorageValue`].
    pub mod storage_value {
        pub use meshstore_api::proto::v1::storage_value::Value;
    }

    /// The enums of [`StorageVersion`].
    pub mod storage_version {
        pub use meshstore_api::proto::v1::storage_version::Version;
    }

    /// The enums of [`StoreLargeMessageRequest`].
    pub mod store_large_message_request {
        pub use meshstore_api::proto::v1::store_large_message_request::Frame;
    }

    /// The client of the service `Topology`.
    pub mod topology_client {
        pub use meshstore_api::proto::v1::topology_client::TopologyClient;
    }

    /// The enums of [`TopologyItem`].
    pub mod topology_item {
        pub use meshstore_api::proto::v1::topology_item::Item;
    }

    /// The server of the service `Topology`.
    #[cfg(feature = "server")]
    pub mod topology_server {
        pub use meshstore_api::proto::v1::topology_server::{SERVICE_NAME, Topology, TopologyServer};
    }

    /// The enums of [`WatchChange`].
    pub mod watch_change {
        pub use meshstore_api::proto::v1::watch_change::Change;
    }

    /// The client of the service `Watch`.
    pub mod watch_client {
        pub use meshstore_api::proto::v1::watch_client::WatchClient;
    }

    /// The enums of [`WatchKeys`].
    pub mod watch_keys {
        pub use meshstore_api::proto::v1::watch_keys::Keys;
    }

    /// The enums of [`WatchRequest`].
    pub mod watch_request {
        pub use meshstore_api::proto::v1::watch_request::{Start, What};
    }

    /// The enums of [`WatchResponse`].
    pub mod watch_response {
        pub use meshstore_api::proto::v1::watch_response::Told;
    }

    /// The server of the service `Watch`.
    #[cfg(feature = "server")]
    pub mod watch_server {
        pub use meshstore_api::proto::v1::watch_server::{SERVICE_NAME, Watch, WatchServer};
    }

    /// The enums of [`WriteCondition`].
    pub mod write_condition {
        pub use meshstore_api::proto::v1::write_condition::Condition;
    }
}
