//! Access control, on nodes that authenticate their callers.

use std::time::Duration;

use meshstore::{
    Cause, Client, Error,
    client::{
        AuditFilter, Declaration, Granted, Isolation, Keys, PageRequest, Permission, Principal, Quota, ReadMode, Role,
        Set, Target, Transaction, Value, Watch, topology::RegionChange,
    },
    proto::v1::{self, lock_client::LockClient},
};
use meshstore_platform::security::Access;
use meshstore_server::protocol::methods::{self, Method};
use meshstore_test_support::{nodes::Nodes, simulated};
use serde_json::json;
use tonic::{
    Code, Request,
    client::Grpc,
    codec::Streaming,
    transport::{Certificate, Channel, ClientTlsConfig},
};

use super::harness;

const SOON: Duration = Duration::from_secs(10);

fn set(key: &str, number: u64) -> Set {
    Set::new(key, Value::json(&number).unwrap())
}

fn granted(text: &str) -> Granted {
    text.parse().unwrap()
}

async fn grant(admin: &Client, to: &str, text: &str) {
    admin.policy().add_grant(to, granted(text), "a test", None).await.unwrap();
}

#[track_caller]
fn denied<T: std::fmt::Debug>(result: Result<T, Error>) -> String {
    match result {
        Err(Error::PermissionDenied(reason)) => reason,
        other => panic!("not denied: {other:?}"),
    }
}

/// Asserts that a watch ends with `PermissionDenied`.
async fn ends_denied(mut watch: Watch) {
    let ended = async {
        loop {
            if let Err(error) = watch.next().await {
                return error;
            }
        }
    };
    denied::<()>(Err(tokio::time::timeout(Duration::from_secs(60), ended).await.unwrap()));
}

struct Cluster {
    nodes: Nodes,
    admin: Client,
}

impl Cluster {
    async fn start(count: usize) -> Self {
        let nodes = Nodes::start_with_tls(count, "memory").await;
        let admin = nodes.client().connect().await.unwrap();
        Self { nodes, admin }
    }

    async fn client(&self, principal: &str) -> Client {
        self.nodes.client_of(principal).connect().await.unwrap()
    }
}

/// Calls a gRPC method, and returns the status code.
async fn call_method<T: prost::Message + Default + 'static>(
    channel: &Channel,
    token: Option<&str>,
    path: &'static str,
    message: T,
) -> Code {
    let mut grpc = Grpc::new(channel.clone());
    grpc.ready().await.unwrap();
    let mut request = Request::new(tokio_stream::once(message));
    if let Some(token) = token {
        request.metadata_mut().insert("authorization", format!("Bearer {token}").parse().unwrap());
    }
    request.set_timeout(Duration::from_secs(2));
    let codec = tonic_prost::ProstCodec::<T, ()>::default();
    let response = grpc.streaming(request, path.parse().unwrap(), codec).await;
    let read = async |mut response: Streaming<()>| match response.message().await {
        // The content of the response does not matter here, so it is decoded as an empty message.
        Ok(_) => Code::Ok,
        Err(status) => status.code(),
    };
    match response {
        Ok(response) => read(response.into_inner()).await,
        Err(status) => status.code(),
    }
}

/// A collection that belongs to none of the callers.
const FOREIGN_COLLECTION: &str = "others.things";

/// Calls a method of the data broker with a valid request, so that only missing permissions can make it fail.
async fn call_broker(channel: &Channel, token: Option<&str>, path: &'static str) -> Code {
    let collection = FOREIGN_COLLECTION.to_owned();
    let target_service = "third".to_owned();
    let id = "a".to_owned();
    let document_json = "{}".to_owned();
    let update_json = r#"{"a":1}"#.to_owned();
    let filter_json = "{}".to_owned();
    macro_rules! call_method {
        ($request:ident { $($field:ident $(: $value:expr)?),* }) => {
            call_method(channel, token, path, v1::$request { $($field $(: $value)?,)* ..Default::default() }).await
        };
    }
    match path.rsplit_once('/').unwrap().1 {
        "RequestCollection" => call_method!(RequestCollectionRequest { collection, description: "ours".into() }),
        "DropCollection" => call_method!(DropCollectionRequest { collection }),
        "SwapCollections" => call_method!(SwapCollectionsRequest { other: collection.clone(), collection }),
        "ShowCollection" => call_method!(ShowCollectionRequest { collection }),
        "ListCollections" => call_method!(ListCollectionsRequest { owner: "others".into() }),
        "ValidateCollection" => call_method!(ValidateCollectionRequest { collection }),
        "ExportDocuments" => call_method!(ExportDocumentsRequest { collection }),
        "ImportDocuments" => call_method!(ImportDocumentsRequest { collection }),
        "Insert" => call_method!(InsertRequest { collection, documents_json: vec![document_json] }),
        "GetDocument" => call_method!(GetDocumentRequest { collection, id }),
        "Find" => call_method!(FindRequest { collection }),
        "CountDocuments" => call_method!(CountDocumentsRequest { collection }),
        "Distinct" => call_method!(DistinctRequest { collection, field: "a".into() }),
        "Aggregate" => call_method!(AggregateRequest { collection, pipeline_json: "[]".into() }),
        "Update" => call_method!(UpdateRequest { collection, filter_json, update_json }),
        "FindAndUpdate" => call_method!(FindAndUpdateRequest { collection, filter_json, update_json }),
        "Replace" => call_method!(ReplaceRequest { collection, id, document_json, upsert: true }),
        "DeleteDocuments" => call_method!(DeleteDocumentsRequest { collection, filter_json }),
        "GrantAccess" => call_method!(GrantAccessRequest { collection, target_service, permission: 1 }),
        "RevokeAccess" => call_method!(RevokeAccessRequest { collection, target_service }),
        "ListGrants" => call_method!(ListGrantsRequest { collection }),
        "ApplyManifest" => {
            let manifest = json!({
                "kind": "AOLAgent", "apiVersion": "v1", "metadata": {"name": "others", "version": "1.0.0"},
                "spec": {"endpoints": {"grpc": 1, "health": 2}, "dependencies": ["aol-core"],
                    "dataRequirements": {"enabled": true, "collections": [{"name": "more"}]}},
            });
            call_method!(ApplyManifestRequest { manifest: manifest.to_string() })
        }
        "ListAccessRequests" => call_method!(ListAccessRequestsRequest { owner: "others".into() }),
        "DecideAccessRequest" => call_method!(DecideAccessRequestRequest { collection, target_service, allow: true }),
        "BeginMigration" => {
            let service = "others".into();
            let name = "new".into();
            let migration = r#"{"up": [], "down": []}"#.into();
            call_method!(BeginMigrationRequest { service, name, migration, version: 1 })
        }
        "ShowQueries" => call_method!(ShowQueriesRequest { owner: "others".into() }),
        "ListSizes" => call_method!(ListSizesRequest { owner: "others".into() }),
        "SetDocumentRetention" => {
            let retention = Some(v1::DocumentRetention { after_ms: 86_400_000, ..Default::default() });
            call_method!(SetDocumentRetentionRequest { collection, retention })
        }
        "ClearDocumentRetention" => call_method!(ClearDocumentRetentionRequest { collection }),
        "ShowDocumentRetention" => call_method!(ShowDocumentRetentionRequest { collection }),
        "ListArchives" => call_method!(ListArchivesRequest { collection }),
        "ReadArchive" => call_method!(ReadArchiveRequest { collection }),
        "UndoMigration" => call_method!(UndoMigrationRequest { service: "others".into(), version: 1 }),
        "SteerMigration" => call_method!(SteerMigrationRequest { service: "others".into(), steer: 1 }),
        "ListMigrations" => call_method!(ListMigrationsRequest { service: "others".into() }),
        new => panic!("{new} needs a request here"),
    }
}

/// Makes every RPC as every principal. Permissions must be checked before anything else in the request.
#[tokio::test(flavor = "multi_thread")]
async fn every_rpc_is_refused_without_permission() {
    let cluster = Cluster::start(1).await;
    for (to, role) in [("service/billing", "reader"), ("person/ada", "writer"), ("person/bob", "admin")] {
        grant(&cluster.admin, to, &format!("role {role}")).await;
    }
    let access = cluster.nodes.access.clone().unwrap();
    let tls = ClientTlsConfig::new().ca_certificate(Certificate::from_pem(&access.ca));
    let address = format!("https://{}", cluster.nodes.endpoints[0]);
    let channel = Channel::from_shared(address).unwrap().tls_config(tls).unwrap().connect().await.unwrap();
    let of = |name: &str| Some(access.others[name].as_str());
    let principal = [
        ("nobody", None, None),
        ("who has nothing", of("service/stranger"), None),
        ("a reader", of("service/billing"), Some(Permission::Read)),
        ("a writer", of("person/ada"), Some(Permission::Write)),
        ("an admin", of("person/bob"), Some(Permission::Admin)),
    ];
    for &Method { path, access, .. } in methods::of_clients() {
        let needed = match access {
            Access::Known | Access::Peer => None,
            Access::Of(permission, _) | Access::Each(permission) => Some(permission),
        };
        let of_broker = [".Broker/", ".Migrations/", ".Insight/"].iter().any(|of| path.contains(of));
        if of_broker {
            // The previous method may have deleted the collection.
            cluster.admin.broker("").collection(FOREIGN_COLLECTION).declare(Declaration::new()).await.unwrap();
        }
        for (name, token, has) in principal {
            let code = match of_broker {
                true => call_broker(&channel, token, path).await,
                false => call_method(&channel, token, path, ()).await,
            };
            if token.is_none() {
                assert_eq!(code, Code::Unauthenticated, "{path} by {name}");
                continue;
            }
            // These calls need a permission for each item in the request, so an empty request needs none.
            let asks_nothing = ["Mesh/Transact", "Storage/Commit", "Transactions/Batch", "Watch/Watch"]
                .iter()
                .any(|rest| path.ends_with(rest));
            if has >= needed || asks_nothing {
                assert_ne!(code, Code::PermissionDenied, "{path} by {name}");
            } else if ["/ListCollections", "/ShowQueries", "/ListSizes"].iter().any(|shown| path.ends_with(shown))
                && code == Code::Ok
            {
                // These calls list only the collections that the caller may read, instead of failing.
            } else {
                assert_eq!(code, Code::PermissionDenied, "{path} by {name}");
            }
        }
    }
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_for_some_collections_let_a_caller_list_exactly_those() {
    let cluster = Cluster::start(1).await;
    for name in ["hr.salaries", "shop.orders", "shop.stock", "web.visits"] {
        let collection = cluster.admin.broker("").collection(name);
        collection.declare(Declaration::new()).await.unwrap();
    }
    for caller in ["person/ada", "service/billing"] {
        grant(&cluster.admin, caller, "write collection:shop.*").await;
        grant(&cluster.admin, caller, "read collection:web.visits").await;
        let broker = cluster.client(caller).await.broker("");
        let listed = broker.all_collections("").await.unwrap();
        let names: Vec<_> = listed.iter().map(|collection| collection.name.as_str()).collect();
        assert_eq!(names, ["shop.orders", "shop.stock", "web.visits"], "{caller}");
        assert_eq!(broker.all_sizes("").await.unwrap().len(), 3, "{caller}");
        assert_eq!(broker.all_collections("web").await.unwrap().len(), 1, "{caller}");
    }
    let ada = cluster.client("person/ada").await.broker("");
    denied(ada.all_collections("hr").await);
    denied(ada.queries("").await);
    grant(&cluster.admin, "person/ada", "admin collection:shop.*").await;
    ada.queries("").await.unwrap();
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_of_the_topology_records_its_caller_whatever_author_it_names() {
    let cluster = Cluster::start(1).await;
    grant(&cluster.admin, "person/ada", "write topology").await;
    let topology = cluster.client("person/ada").await.topology().by("person/admin", "");
    topology.add_region("north", RegionChange::default()).await.unwrap();
    let history = topology.history(0, PageRequest::default()).await.unwrap().items;
    assert_eq!(history[0].change.author, "person/ada on behalf of person/admin");
    let filter = AuditFilter { operation: "change-topology".into(), principal: "ada".into(), ..AuditFilter::default() };
    let audited = cluster.admin.audit().list_all(&filter).await.unwrap();
    let records: Vec<_> = audited.iter().map(|one| (one.entry.principal.as_str(), one.entry.revision)).collect();
    assert_eq!(records, [("person/ada", history[0].revision)]);
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_grant_takes_effect_at_once_on_every_node() {
    let cluster = Cluster::start(3).await;
    let billing = cluster.client("service/billing").await;
    let reason = denied(billing.kv("orders").set(set("o1", 1)).await);
    assert!(reason.contains("meshstore policy grant service/billing write 'namespace:orders'"), "{reason}");
    for (round, node) in cluster.nodes.endpoints.iter().cycle().take(9).enumerate() {
        let at = billing.clone().pin(node).unwrap();
        let rule = format!("write namespace:orders-{round}*");
        let kv = at.kv(format!("orders-{round}-a"));
        denied(kv.set(set("o1", 1)).await);
        // Any node accepts grants, and forwards them to the leader.
        grant(&cluster.admin.clone().pin(node).unwrap(), "service/billing", &rule).await;
        kv.set(set("o1", 1)).await.unwrap();
        assert_eq!(kv.get("o1").await.unwrap().value.parse::<u64>().unwrap(), 1);
        denied(at.kv("default").get("o1").await);
        cluster.admin.policy().revoke("service/billing", granted(&rule)).await.unwrap();
        denied(kv.set(set("o1", 2)).await);
    }
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn nothing_outlives_the_grant_that_allowed_it() {
    let cluster = Cluster::start(1).await;
    let admin = &cluster.admin;
    let billing = cluster.client("service/billing").await;
    grant(admin, "service/*", "write state:jobs/*").await;
    grant(admin, "service/*", "read namespace:jobs").await;
    admin.kv("jobs").set(set("a", 1)).await.unwrap();
    // A transaction needs permission for each of its operations and conditions.
    let changes = Transaction::default().put_state("jobs/1", "a");
    assert!(billing.commit(changes.clone()).await.unwrap().succeeded);
    denied(billing.commit(changes.clone().put_state("others/1", "a")).await);
    denied(
        billing
            .commit(
                changes
                    .clone()
                    .require(meshstore::client::RecordId::Config("x".into()), meshstore::client::Condition::Missing),
            )
            .await,
    );
    denied(billing.state().list("job", Default::default()).await);
    assert_eq!(billing.state().list_all("jobs/").await.unwrap().len(), 1);
    denied(billing.watch(Target::State(Keys::All)).start().await.map(drop));
    let watching = billing.watch(Target::State(Keys::Prefix("jobs/".into())));
    let watch = watching.progress(Duration::from_millis(50)).start().await.unwrap();
    let open = billing.begin_interactive(Isolation::Serializable).await.unwrap();
    open.state().put("jobs/2", "b").await.unwrap();
    denied(open.state().put("others/2", "b").await);
    let revision = admin.state().put("others/1", "a").await.unwrap().revision;
    // Far enough ahead that the audit records of the refusals above, which take revisions of their own, do not reach it.
    let awaited = revision + 20;
    let waiting = billing.clone().with_read(ReadMode::AtLeast(awaited));
    let counting = waiting.clone().kv("jobs");
    let waiting = tokio::spawn(async move { waiting.state().get("jobs/1").await });
    let counting = tokio::spawn(async move { counting.count().await });
    for _ in 0..10 {
        admin.state().get("others/1").await.unwrap();
    }

    admin.policy().revoke("service/*", granted("read namespace:jobs")).await.unwrap();
    admin.policy().revoke("service/*", granted("write state:jobs/*")).await.unwrap();
    ends_denied(watch).await;
    // Calls that were already waiting when the permission was revoked are denied, too.
    while admin.state().put("others/1", "a").await.unwrap().revision < awaited {}
    admin.state().delete("others/1").await.unwrap();
    denied(waiting.await.unwrap());
    denied(counting.await.unwrap());
    denied(open.commit_despite_failures().await);
    denied(billing.state().put("jobs/3", "c").await);
    assert_eq!(admin.state().list_all("").await.unwrap().len(), 1);
    cluster.nodes.stop().await;
}

#[test]
fn a_grant_expires() {
    simulated::run(async {
        let cluster = Cluster::start(3).await;
        let policy = cluster.admin.policy();
        let billing = cluster.client("service/billing").await;
        policy
            .add_grant("service/billing", granted("write state"), "a test", Some(Duration::from_secs(1)))
            .await
            .unwrap();
        billing.state().put("jobs/3", "c").await.unwrap();
        while billing.state().put("jobs/3", "c").await.is_ok() {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        denied(billing.state().put("jobs/3", "c").await);
        assert!(policy.all_grants("").await.unwrap().is_empty());
        cluster.nodes.stop().await;
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_administrator_of_a_resource_can_grant_it_to_others() {
    let cluster = Cluster::start(1).await;
    let admin = &cluster.admin;
    let ada = cluster.client("person/ada").await;
    let billing = cluster.client("service/billing").await;
    grant(admin, "person/ada", "admin namespace:shop*").await;
    ada.policy().add_grant("service/billing", granted("write namespace:shop-1"), "", None).await.unwrap();
    billing.kv("shop-1").set(set("k", 1)).await.unwrap();
    denied(ada.policy().add_grant("service/billing", granted("read namespace"), "", None).await);
    denied(ada.policy().add_grant("person/ada", granted("role admin"), "", None).await);
    denied(ada.policy().grants("", Default::default()).await);
    let rules = vec!["write lock:till/*".parse().unwrap(), "write lease".parse().unwrap()];
    let till = Role { name: "till".into(), rules, ..Role::default() };
    denied(ada.policy().put_role(till.clone()).await);
    admin.policy().put_role(till.clone()).await.unwrap();
    grant(admin, "service/billing", "role till").await;
    let lock = billing.lock("till/1").acquire(SOON).await.unwrap();
    denied(billing.lock("other").acquire(SOON).await.map(drop));
    lock.release().await.unwrap();
    // Changing a role changes the permissions of everybody who has it.
    let less = Role { rules: vec!["read lock".parse().unwrap()], ..till };
    admin.policy().put_role(less).await.unwrap();
    denied(billing.lock("till/1").acquire(SOON).await.map(drop));
    let principal = Principal::Service("billing".into());
    let explained = admin.policy().explain(&principal, &"write lock:till/1".parse().unwrap()).await.unwrap();
    assert!(!explained.allowed);
    let held: Vec<String> =
        explained.held.iter().map(|held| format!("{} through {}", held.rule, held.through)).collect();
    assert_eq!(
        held,
        [
            "read lock through role till",
            "write namespace:shop-1 through grant",
            "admin collection:billing.* through owner"
        ]
    );
    let filter = AuditFilter { operation: "grant-rule".into(), ..AuditFilter::default() };
    let audited = loop {
        // Denied calls are added to the audit trail with a short delay.
        let audited = admin.audit().list_all(&filter).await.unwrap();
        let denied = audited.iter().filter(|one| one.entry.outcome.name() == "denied").count();
        if denied == 2 {
            break audited;
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    let by_ada = audited.iter().filter(|one| one.entry.principal == "person/ada").count();
    assert_eq!(by_ada, 3, "{audited:?}");
    assert!(audited.iter().any(|one| one.entry.filter.contains("write namespace:shop-1")));
    admin.policy().delete_role("till").await.unwrap();
    assert_eq!(admin.policy().all_grants("service/billing").await.unwrap().len(), 1);
    assert!(matches!(admin.policy().delete_role("till").await, Err(Error::NotFound { .. })));
    assert!(matches!(admin.policy().delete_role("writer").await, Err(Error::Refused(_))));
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn collections_are_open_to_owners_grants_and_rules() {
    let cluster = Cluster::start(1).await;
    let admin = &cluster.admin;
    let ada = cluster.client("person/ada").await;
    let billing = cluster.client("service/billing").await;
    let stranger = cluster.client("service/stranger").await;
    let own = billing.broker("").collection("bills");
    own.declare(Declaration::new()).await.unwrap();
    own.insert(&json!({"_id": "b1"})).await.unwrap();
    let bills = |client: &Client| client.broker("").collection("billing.bills");
    let count = async |client: &Client| bills(client).count(&json!({})).await;
    denied(count(&stranger).await);
    denied(count(&ada).await);
    denied(ada.broker("billing").collection("bills").count(&json!({})).await);
    own.grant_access("stranger", Permission::Read, "", None).await.unwrap();
    assert_eq!(count(&stranger).await.unwrap(), 1);
    denied(bills(&stranger).insert(&json!({})).await);

    grant(admin, "service/stranger", "write collection:billing.*").await;
    bills(&stranger).insert(&json!({"_id": "b2"})).await.unwrap();
    assert_eq!(bills(&stranger).get("b2").await.unwrap().owner, "stranger");
    denied(bills(&stranger).drop().await);
    denied(stranger.broker("billing").collection("bills").count(&json!({})).await);
    grant(admin, "person/ada", "read collection:billing.bills").await;
    assert_eq!(count(&ada).await.unwrap(), 2);
    denied(bills(&ada).insert(&json!({})).await);
    let watch = bills(&ada).watch(&json!({})).unwrap().progress(Duration::from_millis(50)).start().await.unwrap();
    // With `admin` on all collections of a service, a principal can act as that service.
    grant(admin, "person/bob", "admin collection:billing.*").await;
    let bob = cluster.client("person/bob").await;
    bob.broker("billing").collection("bills").insert(&json!({"_id": "b3"})).await.unwrap();
    bob.broker("billing").collection("more").declare(Declaration::new()).await.unwrap();
    denied(bob.broker("stranger").collection("own").declare(Declaration::new()).await);

    admin.policy().revoke("person/ada", granted("read collection:billing.bills")).await.unwrap();
    ends_denied(watch).await;
    let filter =
        AuditFilter { collection: "billing.bills".into(), operation: "insert".into(), ..AuditFilter::default() };
    let audited = admin.audit().list_all(&filter).await.unwrap();
    let by: Vec<&str> = audited.iter().map(|one| one.entry.allowed_by.as_str()).collect();
    assert_eq!(by.iter().filter(|by| **by == "role").count(), 2, "{by:?}");
    cluster.nodes.stop().await;
}

/// Ending a lease deletes the keys attached to it, so only its owner may use it.
#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_restricted_to_its_owner() {
    let cluster = Cluster::start(1).await;
    let admin = &cluster.admin;
    let billing = cluster.client("service/billing").await;
    let stranger = cluster.client("service/stranger").await;
    for rule in ["write lease", "write lock:till", "write state:billing"] {
        grant(admin, "service/*", rule).await;
    }
    let minute = Duration::from_secs(60);
    let lease = billing.leases().grant_only(minute, None).await.unwrap();
    billing.with_lease(lease).state().put("billing", "up").await.unwrap();
    let reason = denied(stranger.leases().revoke(lease).await);
    assert!(reason.contains("is service/billing's") && reason.contains("`admin lease`"), "{reason}");
    denied(stranger.leases().keep_alive(lease).await);
    denied(stranger.leases().show(lease).await);
    denied(stranger.with_lease(lease).state().put("billing", "down").await);
    assert!(stranger.leases().list_all().await.unwrap().is_empty());
    // The lease cannot be ended through a lock that it holds, either.
    let held = billing.lock("till").acquire(SOON).await.unwrap();
    let holder = stranger.lock("till").holder().await.unwrap().unwrap();
    denied(stranger.lock("till").release_of(holder.lease).await);
    let name = || "till".to_owned();
    let release = v1::ReleaseLockRequest { attempt: None, name: name(), lease: holder.lease, end_lease: false };
    let wire = harness::wire_of(&cluster.nodes, "service/stranger").await;
    let released = LockClient::new(wire).release(release).await;
    assert_eq!(released.unwrap_err().code(), Code::PermissionDenied);
    assert_eq!(billing.lock("till").holder().await.unwrap().unwrap().lease, holder.lease);
    held.release().await.unwrap();
    assert_eq!(billing.state().get("billing").await.unwrap().value, "up");
    assert_eq!(billing.leases().list_all().await.unwrap().len(), 1);

    grant(admin, "service/stranger", "admin lease").await;
    assert_eq!(stranger.leases().list_all().await.unwrap().len(), 1);
    stranger.leases().revoke(lease).await.unwrap();
    assert!(matches!(billing.state().get("billing").await, Err(Error::NotFound { .. })));
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn quotas_limit_the_calls_and_the_data_of_a_service() {
    let cluster = Cluster::start(1).await;
    let admin = &cluster.admin;
    let billing = cluster.client("service/billing").await;
    let of = |of: &str| Quota { of: of.into(), ..Quota::default() };
    admin.policy().put_quota(Quota { max_documents: 9, ..of("service/*") }).await.unwrap();
    admin.policy().put_quota(Quota { max_documents: 3, max_bytes: 2_000, ..of("service/billing") }).await.unwrap();
    let broker = billing.broker("");
    let bills = broker.collection("bills");
    let more = broker.collection("more");
    for collection in [&bills, &more] {
        collection.declare(Declaration::new()).await.unwrap();
        collection.insert(&json!({"_id": "1"})).await.unwrap();
    }
    let full = |result: Result<String, Error>| match result {
        Err(Error::ResourceExhausted { cause: Cause::Quota, reason, .. }) => reason,
        other => panic!("not full: {other:?}"),
    };
    let message = full(bills.insert_many([json!({}), json!({})]).await.map(|ids| ids.concat()));
    assert!(
        message.contains("service billing, in all its collections, holds at most 3 documents and 2000 bytes"),
        "{message}"
    );
    bills.insert(&json!({"_id": "2"})).await.unwrap();
    full(more.upsert(&json!({"_id": "2"}), &json!({"$set": {"n": 1}})).await.map(|done| format!("{done:?}")));
    // When the quota is exhausted, documents can still be deleted, and changed unless they grow too much.
    more.update(&json!({"_id": "1"}), &json!({"$set": {"n": 1}})).await.unwrap();
    let long = json!({"$set": {"text": "x".repeat(3_000)}});
    full(more.update(&json!({"_id": "1"}), &long).await.map(|done| format!("{done:?}")));
    full(more.replace("1", &json!({"text": "x".repeat(3_000)})).await.map(|done| format!("{done:?}")));
    more.delete(&json!({})).await.unwrap();
    bills.insert(&json!({"_id": "3"})).await.unwrap();

    // A caller above its call rate is told when to retry; the client does that by itself.
    admin.policy().put_quota(Quota { calls_per_second: 1, ..of("service/billing") }).await.unwrap();
    let hasty = billing.clone().with_deadline(Duration::from_millis(500)).broker("").collection("bills");
    let mut refused = None;
    for _ in 0..1_000 {
        if let Err(Error::ResourceExhausted { cause, .. }) = hasty.get("1").await {
            refused = Some(cause);
            break;
        }
    }
    assert_eq!(refused, Some(Cause::Quota));
    assert!(bills.get("1").await.is_ok());
    admin.policy().delete_quota("service/billing").await.unwrap();
    assert_eq!(admin.policy().quotas().await.unwrap().len(), 1);
    assert!(matches!(admin.policy().delete_quota("service/billing").await, Err(Error::NotFound { .. })));
    cluster.nodes.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_principal_needs_no_grant_for_its_own_namespaces() {
    let cluster = Cluster::start(1).await;
    let billing = cluster.client("service/billing").await;
    let stranger = cluster.client("service/stranger").await;
    for own in ["principal://billing", "principal://service/billing", "principal://billing/namespace/notes"] {
        billing.kv(own).set(set("k", 1)).await.unwrap();
        assert!(billing.kv(own).has("k").await.unwrap());
        denied(stranger.kv(own).has("k").await);
    }
    for other in ["billing", "principal://billing2", "principal://person/billing", "principal://ada/namespace/billing"]
    {
        denied(billing.kv(other).set(set("k", 1)).await);
    }
}
