//! Loses the response to every write call, and checks that each retry returns the first result: at once, from a new leader after
//! the data has changed completely, and after a restart of all nodes.
//!
//! The table is a script, since later calls need what earlier ones create. A call that only the leader serves must be in it, or in
//! [`SESSIONLESS_CALLS`].

use std::{collections::BTreeSet, time::Duration};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use meshstore::{Client, Error, proto::v1};
use meshstore_api::{model::isolation::Isolation, proto::json as mapping};
use meshstore_server::protocol::methods;
use meshstore_test_support::{nodes::Nodes, simulated};
use prost::Message as _;
use serde_json::{Value, json};

use super::cases::leader;

/// Calls served by the leader that are not session writes.
const SESSIONLESS_CALLS: [&str; 15] = [
    // A retry creates a second session or transaction, which is never used and expires.
    "Session/OpenSession",
    "Storage/BeginTransaction",
    // The responses of these calls carry no result.
    "Session/KeepSession",
    "Session/CloseSession",
    "Storage/Rollback",
    "Cluster/ListMembers",
    "Mailbox/ListActivity",
    "Mailbox/Route",
    // A request is deduplicated by its own id; `engines::requests` tests its retries.
    "Mailbox/Request",
    // A batch is deduplicated by its cursor; `engines::outbox_cursors` tests its retries.
    "Mailbox/SendFromOutbox",
    // These calls change the Raft membership; `cluster::members` tests their retries.
    "Cluster/AddMember",
    "Cluster/RemoveMember",
    "Cluster/PromoteMember",
    "Cluster/UpdateMember",
    "Cluster/TransferLeadership",
];

const LARGE_MESSAGE: &str = "Mesh/StoreLargeMessage";

#[test]
fn every_retry_returns_a_small_first_result() {
    simulated::run(lose_every_response(Size { items: 2, text_bytes: 8 }));
}

/// Wherever the size of a result or of an outcome can vary, it is above the 4 KiB that a session keeps in memory.
#[test]
fn every_retry_returns_a_large_first_result() {
    simulated::run(lose_every_response(Size { items: 150, text_bytes: 4_500 }));
}

async fn lose_every_response(size: Size) {
    let nodes = Nodes::start(3, "sled").await;
    let mut script = Script::begin(&nodes, size).await;
    values(&mut script).await;
    documents(&mut script).await;
    schemas(&mut script).await;
    interactive_transaction(&mut script).await;
    mesh_storage(&mut script).await;
    mailboxes(&mut script).await;
    leases(&mut script).await;
    topology(&mut script).await;
    policy(&mut script).await;
    registry(&mut script).await;

    script.change_leader().await;
    script.retry_all().await;
    let nodes = nodes.restart(script.client.clone()).await;
    script.client = connect(&nodes).await;
    script.retry_all().await;

    // An erasure deletes even the stored results that the client has not confirmed, so it comes last.
    script.calls.clear();
    script.write("Erasure/Erase", json!({"keep": ["audit"]})).await;
    script.change_leader().await;
    script.retry_all().await;
    let has_results = |keyspace: &v1::KeyspaceStatus| keyspace.name == "session_results" && keyspace.records > 0;
    while script.client.cluster().status(false).await.unwrap().keyspaces.iter().any(has_results) {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    script.write("Cluster/FinishUpgrade", json!({})).await;

    let calls = methods::of_clients().filter(|method| method.is_leaders);
    let names = calls.map(|method| method.path.trim_start_matches("/meshstore.v1."));
    let missing: Vec<_> =
        names.filter(|name| !script.covered.contains(name) && !SESSIONLESS_CALLS.contains(name)).collect();
    assert!(missing.is_empty(), "add these calls to the script: {missing:?}");
    nodes.discard().await;
}

/// A client that leaves the numbering of attempts to its caller.
pub(super) async fn connect(nodes: &Nodes) -> Client {
    nodes.ready().await;
    nodes.client().exactly_once(false).connect().await.unwrap()
}

#[derive(Clone, Copy)]
struct Size {
    /// The number of items in a batch.
    items: usize,
    /// The size of a text in a document or a comment.
    text_bytes: usize,
}

struct Script {
    client: Client,
    size: Size,
    session: u64,
    last_sequence: u64,
    calls: Vec<Call>,
    covered: BTreeSet<&'static str>,
}

struct Call {
    name: &'static str,
    request: Value,
    sequence: u64,
    first_response: Value,
}

impl Script {
    async fn begin(nodes: &Nodes, size: Size) -> Self {
        let client = connect(nodes).await;
        let opened = send(&client, "Session/OpenSession", &json!({"ttlMs": 3_600_000})).await.unwrap();
        let session = number(&opened["session"]);
        Self { client, size, session, last_sequence: 0, calls: Vec::new(), covered: BTreeSet::new() }
    }

    /// Makes a call, retries it at once, and keeps it for later retries. Returns the response.
    async fn write(&mut self, name: &'static str, request: Value) -> Value {
        self.last_sequence += 1;
        let mut call = Call { name, request, sequence: self.last_sequence, first_response: Value::Null };
        call.first_response = self.attempt(&call, 1).await.unwrap_or_else(|error| panic!("{name}: {error}"));
        self.retry(&call, 2).await;
        self.covered.insert(name);
        self.calls.push(call);
        self.calls[self.calls.len() - 1].first_response.clone()
    }

    /// Like `write`, for a call without a session: its result is the same only while nothing else changes it.
    async fn repeatable(&mut self, name: &'static str, request: Value) -> Value {
        let response = self.write(name, request).await;
        let call = self.calls.pop().unwrap();
        self.change_leader().await;
        self.retry(&call, 3).await;
        response
    }

    async fn retry(&self, call: &Call, attempt: u32) {
        let comparable = |mut response: Value| {
            let fields = response.as_object_mut().unwrap();
            fields.remove("leaderId");
            if !is_in_session(call.name) {
                // These fields describe where and when the response was produced.
                fields.remove("nodeId");
                fields.remove("revision");
                for delivery in fields.get_mut("deliveries").and_then(Value::as_array_mut).into_iter().flatten() {
                    delivery["claimMs"].take();
                }
            }
            response
        };
        let response = self.attempt(call, attempt).await.map(comparable);
        assert_eq!(response, Ok(comparable(call.first_response.clone())), "attempt {attempt} of {}", call.name);
    }

    async fn retry_all(&self) {
        for call in &self.calls {
            self.retry(call, 3).await;
        }
    }

    async fn attempt(&self, call: &Call, attempt: u32) -> Result<Value, Error> {
        let mut request = call.request.clone();
        let attempt =
            json!({"session": self.session, "sequence": call.sequence, "answeredBelow": 1, "attempt": attempt});
        if call.name == LARGE_MESSAGE {
            request[0]["header"]["attempt"] = attempt;
            return upload(&self.client, &request).await;
        }
        if is_in_session(call.name) {
            request["attempt"] = attempt;
        }
        send(&self.client, call.name, &request).await
    }

    async fn change_leader(&self) {
        let cluster = self.client.cluster();
        let members = cluster.status(false).await.unwrap().members;
        let follower = members.iter().find(|member| !member.leader).unwrap();
        cluster.transfer_leadership(follower.node_id).await.unwrap();
    }

    /// A batch of items, each made from a key of its own.
    fn batch(&self, item: impl Fn(String) -> Value) -> Vec<Value> {
        (0..self.size.items).map(|n| item(key(n))).collect()
    }

    fn text(&self) -> String {
        "x".repeat(self.size.text_bytes)
    }
}

fn key(n: usize) -> String {
    format!("a-key-that-takes-some-space-{n:04}")
}

fn number(field: &Value) -> u64 {
    field.as_str().unwrap().parse().unwrap()
}

fn path(name: &str) -> String {
    format!("/meshstore.v1.{name}")
}

fn is_in_session(name: &str) -> bool {
    name == LARGE_MESSAGE || mapping::method(&path(name)).unwrap().input().get_field_by_name("attempt").is_some()
}

/// Makes a call such as `Storage/Set`, with request and response in JSON.
pub async fn send(client: &Client, name: &str, request: &Value) -> Result<Value, Error> {
    let method = mapping::method(&path(name)).unwrap();
    let request = mapping::to_protobuf(method.input(), request.to_string().as_bytes())?;
    let response = client.call_encoded(&path(name), request).await?;
    Ok(serde_json::from_slice(&mapping::from_protobuf(method.output(), response)?).unwrap())
}

async fn upload(client: &Client, frames: &Value) -> Result<Value, Error> {
    let descriptor = mapping::method(&path(LARGE_MESSAGE)).unwrap().input();
    let encode = |frame: &Value| mapping::to_protobuf(descriptor.clone(), frame.to_string().as_bytes()).unwrap();
    let frames =
        frames.as_array().unwrap().iter().map(|frame| v1::StoreLargeMessageRequest::decode(encode(frame)).unwrap());
    let frames = futures_util::stream::iter(frames.collect::<Vec<_>>());
    let response = v1::mesh_client::MeshClient::new(leader(client).await).store_large_message(frames).await;
    let response = response.map_err(|status| meshstore_api::proto::error_from_status(&status))?;
    Ok(json!({"revision": response.into_inner().revision}))
}

async fn values(script: &mut Script) {
    let value = json!({"json": "1"});
    script.write("Storage/CreateNamespace", json!({"name": "n", "settings": {"history": 4}})).await;
    script.write("Storage/CreateNamespace", json!({"name": "other"})).await;
    script.write("Storage/ModifyNamespace", json!({"name": "n", "maxEntries": 10_000})).await;
    let set = script.write("Storage/Set", json!({"namespace": "n", "set": {"key": key(0), "value": value}})).await;
    script.write("Storage/Increment", json!({"namespace": "n", "key": key(0), "byJson": "2"})).await;
    script.write("Storage/Restore", json!({"namespace": "n", "key": key(0), "asOfRevision": set["revision"]})).await;
    script.write("Storage/SetMetadata", json!({"namespace": "n", "key": key(0), "metadataJson": "{\"a\":1}"})).await;
    let sets = script.batch(|key| json!({"key": key, "value": value, "overwrite": false}));
    let set = script.write("Storage/SetMany", json!({"namespace": "n", "sets": sets, "perKey": true})).await;
    assert!(set["results"][0]["error"] != "" && set["results"][1]["version"] == "1", "{set}");
    let sets = script.batch(|key| json!({"key": key, "value": value}));
    script.write("Storage/SetMany", json!({"namespace": "n", "sets": sets})).await;
    script.write("Storage/CreateIndex", json!({"namespace": "n", "name": "i", "fields": [{"field": "a"}]})).await;
    script.write("Storage/DropIndex", json!({"namespace": "n", "name": "i"})).await;
    let keys = script.batch(Value::from);
    let conditions = script.batch(|_| json!({"version": 2}));
    let delete = json!({"namespace": "n", "keys": keys, "conditions": conditions, "perKey": true});
    let deleted = script.write("Storage/DeleteMany", delete).await;
    assert!(deleted["results"][0]["error"] != "" && deleted["results"][1]["deleted"] == true, "{deleted}");
    script.write("Storage/Delete", json!({"namespace": "n", "key": key(0)})).await;
    script.write("Storage/SwapNamespaces", json!({"name": "n", "other": "other"})).await;
    script.write("Storage/Set", json!({"namespace": "n", "set": {"key": "k", "value": value}})).await;
    script.write("Storage/Clear", json!({"namespace": "n"})).await;
    script.write("Storage/ClearAll", json!({})).await;
    script.write("Storage/DeleteNamespace", json!({"name": "n", "recursive": true})).await;
}

/// A request for the collection `shop.jobs`.
fn jobs(mut request: Value) -> Value {
    request["service"] = "shop".into();
    request["collection"] = "jobs".into();
    request
}

async fn documents(script: &mut Script) {
    let declared = script
        .write("Broker/RequestCollection", jobs(json!({"indexes": {"indexes": [{"fields": [{"field": "n"}]}]}})))
        .await;
    assert_eq!(declared["created"], true);
    let job = json!({"_id": key(0), "n": 1, "text": script.text()}).to_string();
    script.write("Broker/Insert", jobs(json!({"documentsJson": [job]}))).await;
    let mut documents = script.batch(|key| json!({"_id": key, "n": 0}).to_string().into());
    documents.push("{}".into());
    let inserted = script.write("Broker/Insert", jobs(json!({"documentsJson": documents, "each": true}))).await;
    assert!(inserted["results"][0]["error"] != "" && inserted["results"][1]["error"] == "", "{inserted}");
    let take = jobs(json!({"filterJson": "{\"n\":1}", "updateJson": "{\"$inc\":{\"n\":1}}"}));
    let taken = script.write("Broker/FindAndUpdate", take.clone()).await;
    assert_eq!(taken["document"]["id"], key(0));
    // The call matches nothing now, but would match if a later retry executed it again.
    assert_eq!(script.write("Broker/FindAndUpdate", take).await["matched"], "0");
    let update = jobs(json!({"filterJson": "{}", "updateJson": "{\"$max\":{\"n\":1}}"}));
    let updated = script.write("Broker/Update", update).await;
    assert_eq!(number(&updated["matched"]), number(&updated["modified"]) + 1);
    let upsert = json!({"filterJson": "{\"n\":9}", "updateJson": "{\"$inc\":{\"n\":1}}", "upsert": true});
    assert_ne!(script.write("Broker/Update", jobs(upsert)).await["upsertedId"], "");
    script.write("Broker/DeleteDocuments", jobs(json!({"filterJson": "{\"n\":1}"}))).await;
    script.write("Broker/Replace", jobs(json!({"id": key(0), "documentJson": "{\"n\":1}"}))).await;
    let copy = json!({"documentJson": "{\"_id\":\"copy\"}", "owner": "mail"});
    script.write("Broker/ImportDocuments", jobs(json!({"documents": [copy]}))).await;
    script.write("Broker/GrantAccess", jobs(json!({"targetService": "mail", "permission": "PERMISSION_READ"}))).await;
    script.write("Broker/RevokeAccess", jobs(json!({"targetService": "mail"}))).await;
    script.write("Insight/SetDocumentRetention", jobs(json!({"retention": {"afterMs": 86_400_000}}))).await;
    script.write("Insight/ClearDocumentRetention", jobs(json!({}))).await;
}

async fn schemas(script: &mut Script) {
    let collections: Vec<_> =
        (0..script.size.items.min(60)).map(|n| json!({"name": format!("{}{n}", "c".repeat(40))})).collect();
    let requests = json!([{"collection": "shop.jobs", "permission": "read", "reason": "a report"}]);
    let manifest = json!({
        "kind": "AOLAgent", "apiVersion": "v1", "metadata": {"name": "mail", "version": "1.0.0"},
        "spec": {
            "endpoints": {"grpc": 50051, "health": 50052},
            "dataRequirements": {"enabled": true, "collections": collections, "accessRequests": requests},
        },
    });
    script.write("Broker/ApplyManifest", json!({"service": "mail", "manifest": manifest.to_string()})).await;
    script.write("Broker/DecideAccessRequest", jobs(json!({"targetService": "mail", "allow": true}))).await;

    for collection in ["a", "b"] {
        script.write("Broker/RequestCollection", json!({"service": "app", "collection": collection})).await;
    }
    script.write("Broker/SwapCollections", json!({"service": "app", "collection": "a", "other": "b"})).await;
    script.write("Broker/DropCollection", json!({"service": "app", "collection": "b"})).await;
    script
        .write("Broker/Insert", json!({"service": "app", "collection": "a", "documentsJson": ["{\"n\":\"1\"}"]}))
        .await;
    let retype = |to| json!([{"changeField": {"collection": "a", "field": "n", "rules": {"type": to}}}]);
    let migration = json!({"up": retype("integer"), "down": retype("string")}).to_string();
    let begin = json!({"service": "app", "version": 1, "name": "retype", "migration": migration});
    assert_ne!(script.write("Migrations/BeginMigration", begin).await["changes"], json!([]));
    script.write("Migrations/SteerMigration", json!({"service": "app", "steer": "MIGRATION_STEER_PAUSE"})).await;
    script.write("Migrations/SteerMigration", json!({"service": "app", "steer": "MIGRATION_STEER_RESUME"})).await;
    script.client.migrations("app").wait(1, |_| {}).await.unwrap();
    script.write("Migrations/UndoMigration", json!({"service": "app", "version": 1})).await;
}

/// The transaction ends with its leader, so only its commit can be retried later.
async fn interactive_transaction(script: &mut Script) {
    let transaction = script.client.begin_interactive(Isolation::Serializable).await.unwrap();
    let outside = std::mem::replace(&mut script.client, transaction.client().clone());
    let calls_before = script.calls.len();
    let documents = script.batch(|_| "{\"n\":20}".into());
    script.write("Broker/Insert", jobs(json!({"documentsJson": documents}))).await;
    script.write("Broker/Update", jobs(json!({"filterJson": "{}", "updateJson": "{\"$max\":{\"n\":20}}"}))).await;
    script.write("Broker/DeleteDocuments", jobs(json!({"filterJson": "{\"_id\":\"none\"}"}))).await;
    script.write("Broker/Update", jobs(json!({"filterJson": "{}", "updateJson": "{\"$set\":{\"n\":1}}"}))).await;
    for call in script.calls.split_off(calls_before) {
        script.retry(&call, 3).await;
    }
    let increment = batched("Storage/Increment", &json!({"key": "batched", "byJson": "1"}));
    script.client = outside;
    script.write("Transactions/Batch", json!({"transaction": transaction.id(), "calls": [increment]})).await;
    script.calls.pop();
    script.write("Storage/Commit", json!({"transaction": transaction.id()})).await;

    let documents = script.batch(|_| "{\"n\":21}".into());
    let insert = batched("Broker/Insert", &jobs(json!({"documentsJson": documents})));
    let delete = batched("Broker/DeleteDocuments", &jobs(json!({"filterJson": "{\"n\":21}"})));
    script.write("Transactions/Batch", json!({"calls": [insert, increment], "commit": true})).await;
    // Its retries find nothing to delete.
    script.write("Transactions/Batch", json!({"calls": [delete], "commit": true})).await;
    assert_eq!(script.client.kv("default").increment("batched", 0, None).await.unwrap(), 2);
}

pub(super) fn batched(name: &str, request: &Value) -> Value {
    let input = mapping::method(&path(name)).unwrap().input();
    let request = mapping::to_protobuf(input, request.to_string().as_bytes()).unwrap();
    json!({"method": path(name), "request": BASE64_STANDARD.encode(request)})
}

async fn mesh_storage(script: &mut Script) {
    script.write("History/KeepHistory", json!({"target": "state"})).await;
    let put = script.write("Mesh/PutState", json!({"key": "k"})).await;
    let changes = script.batch(|key| json!({"putState": {"key": key}}));
    let is_missing = json!([{"record": {"state": key(0)}, "exists": false}]);
    let transact = json!({"preconditions": is_missing, "changes": changes});
    assert_eq!(script.write("Mesh/Transact", transact.clone()).await["succeeded"], true);
    assert_eq!(script.write("Mesh/Transact", transact).await["succeeded"], false);
    script.write("Mesh/DeleteState", json!({"key": key(0)})).await;
    script.write("History/CompactHistory", json!({"target": "state", "revision": put["revision"]})).await;
    script.write("History/DropHistory", json!({"target": "state"})).await;
    script.write("Mesh/SaveNodeState", json!({"nodeId": "n", "stateJson": "{}"})).await;
    script.write("Mesh/DeleteNodeState", json!({"nodeId": "n"})).await;
    script.write("Mesh/SaveRoute", json!({"destination": "n", "routeJson": "{}"})).await;
    script.write("Mesh/DeleteRoute", json!({"destination": "n"})).await;
    script.write("Mesh/SaveConfig", json!({"key": "k", "valueJson": "1"})).await;
    script.write("Mesh/DeleteConfig", json!({"key": "k"})).await;
    let message = json!({"id": "m", "from": "a", "to": "b"});
    script.write("Mesh/StoreMessage", json!({"message": message})).await;
    let content = script.text();
    let chunk = json!({"data": BASE64_STANDARD.encode(&content), "crc32c": crc32c::crc32c(content.as_bytes())});
    let header = json!({"message": message, "size": content.len(), "chunks": 1});
    script.write(LARGE_MESSAGE, json!([{"header": header}, {"chunk": chunk}])).await;
    script.write("Mesh/DeleteMessage", json!({"id": "m"})).await;
    script.write("Mesh/SetRetention", json!({"mailbox": "b", "retention": {"maxCount": 10}})).await;
    script.write("Mesh/DeleteRetention", json!({"mailbox": "b"})).await;
    script.write("ConsensusLog/AppendToRaft", json!({"entryJson": "{}"})).await;
    script.write("ConsensusLog/AppendEntry", json!({"group": "g", "term": 1, "index": 1, "entryJson": "{}"})).await;
    script.write("ConsensusLog/DeleteEntries", json!({"group": "g", "firstIndex": 1})).await;
}

async fn mailboxes(script: &mut Script) {
    // The deduplication keys expire before the later retries.
    let settings = json!({"dedupWindowMs": 1_000, "claimMs": 600_000});
    script.write("Mailbox/Configure", json!({"mailbox": "in", "settings": settings})).await;
    let message = json!({"from": "a", "to": "in"});
    script.write("Mailbox/Send", json!({"messages": [{"message": message, "dedupKey": key(0)}]})).await;
    let messages = script.batch(|key| json!({"message": message, "dedupKey": key}));
    assert_eq!(script.write("Mailbox/Send", json!({"messages": messages})).await["sent"][0]["duplicate"], true);
    let receive = |request_id: u64| json!({"mailbox": "in", "maxMessages": 1_000, "requestId": request_id});
    let claims = |received: Value| -> Vec<Value> {
        let claim = |delivery: &Value| json!({"id": delivery["message"]["id"], "token": delivery["token"]});
        received["deliveries"].as_array().unwrap().iter().map(claim).collect()
    };
    let first = claims(script.repeatable("Mailbox/Receive", receive(1)).await);
    script.write("Mailbox/Extend", json!({"mailbox": "in", "claims": first, "claimMs": 600_000})).await;
    script.write("Mailbox/Nack", json!({"mailbox": "in", "claims": first, "deadLetter": true})).await;
    assert_eq!(number(&script.write("Mailbox/Redrive", json!({"mailbox": "in"})).await["count"]), first.len() as u64);
    script.write("Mailbox/Send", json!({"messages": [{"message": {"from": "a", "to": "wrong"}}]})).await;
    let wrong = claims(script.repeatable("Mailbox/Receive", json!({"mailbox": "wrong", "requestId": 9})).await);
    script.write("Mailbox/Nack", json!({"mailbox": "wrong", "claims": wrong, "deadLetter": true})).await;
    assert_eq!(
        number(&script.write("Mailbox/RedriveTo", json!({"mailbox": "wrong", "to": "right"})).await["count"]),
        1
    );
    let second = claims(script.repeatable("Mailbox/Receive", receive(2)).await);
    let replies = script.batch(|_| json!({"message": {"from": "in", "to": "out"}}));
    script.write("Mailbox/Ack", json!({"mailbox": "in", "claims": second, "send": replies})).await;

    script.write("Mailbox/Subscribe", json!({"subscription": {"mailbox": "in", "subject": "news.>"}})).await;
    let publication =
        |key| json!({"message": {"from": "a"}, "envelope": {"subject": "news.today", "headers": {"a": key, "b": "2"}}});
    let published = script.write("Mailbox/Commit", json!({"mail": script.batch(publication)})).await;
    assert_eq!(published["receipts"][0]["subscribers"], 1);
    script.write("Mailbox/Unsubscribe", json!({"mailbox": "in", "subject": "news.>"})).await;
    let consume = json!({"mailbox": "in", "maxMessages": 1_000, "requestId": 3});
    let third = claims(script.repeatable("Mailbox/Consume", consume).await);
    let forward = json!({"message": {"from": "in", "to": "out"}, "forwards": third[0]["id"]});
    script.write("Mailbox/Commit", json!({"mailbox": "in", "claims": [third[0]], "mail": [forward]})).await;
    script.repeatable("Mailbox/Release", json!({"mailbox": "in", "requestId": 3})).await;
    let purged = script.write("Mailbox/Purge", json!({"mailbox": "in"})).await;
    assert_eq!(number(&purged["count"]), third.len() as u64 - 1);
    tokio::time::sleep(Duration::from_secs(2)).await;
}

async fn leases(script: &mut Script) {
    let lease = script.write("Lease/Grant", json!({"ttlMs": 600_000})).await["id"].clone();
    script.repeatable("Lease/KeepAlive", json!({"ids": [lease]})).await;
    script.repeatable("Lock/Acquire", json!({"name": "l", "lease": lease})).await;
    script.write("Lock/Release", json!({"name": "l", "lease": lease})).await;
    script.write("Lease/Revoke", json!({"id": lease})).await;
}

async fn topology(script: &mut Script) {
    let node = |name: &str| json!({"nodeName": name, "ipAddress": "10.0.0.1", "port": 7000});
    let seeded = script
        .write("Topology/SeedMesh", json!({"mesh": {"meshName": "m", "allowJoin": "OPEN"}, "node": node("a")}))
        .await;
    let mesh = &seeded["meshId"];
    let first = &seeded["nodeId"];
    let join = |name| json!({"meshId": mesh, "node": node(name)});
    let second = script.write("Topology/JoinMesh", join("b")).await["id"].clone();
    let third = script.write("Topology/JoinMesh", join("c")).await["id"].clone();
    script.write("Topology/ModifyMesh", json!({"meshId": mesh, "fields": {"meshDescription": "d"}})).await;
    script.write("Topology/ModifyNode", json!({"meshId": mesh, "nodeId": first, "fields": {"port": 1}})).await;
    let route =
        |cost: u64| json!({"meshId": mesh, "sourceNodeId": first, "targetNodeId": second, "fields": {"cost": cost}});
    script.write("Topology/AddRoute", route(1)).await;
    let modified = script.write("Topology/ModifyRoute", route(2)).await;
    script.write("Topology/SetLocalIdentity", json!({"storageNodeId": 1, "nodeId": first})).await;
    script.write("Topology/ReportApplied", json!({"nodeId": first, "revision": modified["revision"]})).await;

    let joined = script.write("Presence/Join", json!({"mesh": "m", "node": "a", "ttlMs": 60_000})).await;
    let token = &joined["fence"]["token"];
    let mut links = script.batch(|peer| json!({"peer": peer, "up": true}));
    links.push(json!({"peer": "b", "up": true}));
    let reported = script.write("Presence/ReportLinks", json!({"node": "a", "token": token, "links": links})).await;
    assert_eq!(reported["unknownPeers"].as_array().unwrap().len(), script.size.items);
    script.write("Presence/ReportRevision", json!({"node": "a", "token": token, "revision": joined["revision"]})).await;
    let started =
        script.write("Presence/StartEngine", json!({"mesh": "m", "node": "a", "ttlMs": 600_000, "instance": 7})).await;
    let services = json!([{"name": "billing", "ready": true}]);
    script
        .write("Presence/Advertise", json!({"node": "a", "token": started["fence"]["token"], "services": services}))
        .await;
    script.write("Presence/ReportGraphRevision", json!({"node": "a", "revision": started["revision"]})).await;

    script.write("Topology/DeleteRoute", json!({"meshId": mesh, "sourceNodeId": first, "targetNodeId": second})).await;
    script.write("Topology/LeaveMesh", json!({"meshId": mesh, "nodeId": second})).await;
    script.write("Topology/EvictNode", json!({"meshId": mesh, "nodeId": third, "note": {"reason": "gone"}})).await;
    let region = script.write("Topology/AddRegion", json!({"fields": {"regionName": "r"}})).await["id"].clone();
    script.write("Topology/ModifyRegion", json!({"regionId": region, "fields": {"regionType": "edge"}})).await;
    let before = script.write("Topology/DeleteRegion", json!({"regionId": region})).await;
    let nodes = script.batch(|name| json!({"fields": node(&name)}));
    let apply = json!({"spec": {"mesh": {"meshName": "large", "allowJoin": "OPEN"}, "nodes": nodes}, "confirmWithinMs": 600_000});
    let applied = script.write("Topology/Apply", apply.clone()).await;
    script.write("Topology/Reject", json!({"revision": applied["revision"]})).await;
    let applied = script.write("Topology/Apply", apply).await;
    script.write("Topology/Confirm", json!({"revision": applied["revision"]})).await;
    script.write("Topology/Rollback", json!({"revision": before["revision"]})).await;
    script.write("Topology/RollbackMesh", json!({"revision": applied["revision"], "mesh": "large"})).await;
    script.write("Topology/DeleteMesh", json!({"meshId": mesh})).await;
}

async fn policy(script: &mut Script) {
    script.write("Policy/PutRole", json!({"role": {"name": "till", "rules": ["read config"]}})).await;
    let grant = json!({"to": "service/billing", "granted": "role till"});
    script.write("Policy/Grant", grant.clone()).await;
    script.write("Policy/Revoke", grant).await;
    script.write("Policy/DeleteRole", json!({"name": "till"})).await;
    script.write("Policy/PutQuota", json!({"quota": {"of": "service/billing", "maxDocuments": 1}})).await;
    script.write("Policy/DeleteQuota", json!({"of": "service/billing"})).await;
}

async fn registry(script: &mut Script) {
    let purpose = script.text();
    let push = |version| {
        let contract = json!({
            "apiVersion": "v3.1.0", "kind": "DataContract", "id": "c", "name": "c", "version": version, "status": "draft",
            "description": {"purpose": format!("{purpose} {version}")},
        });
        json!({"contract": contract.to_string()})
    };
    script.write("Registry/PushContract", push("1.0.0")).await;
    script.write("Registry/RebuildCatalog", json!({})).await;
    script.write("Registry/PushContract", push("1.1.0")).await;
    let comment = json!({"contract_id": "c", "content": purpose}).to_string();
    let created =
        script.write("Registry/CreateRegistryItem", json!({"repository": "comments", "itemJson": comment})).await;
    let id = serde_json::from_str::<Value>(created["itemJson"].as_str().unwrap()).unwrap()["id"].clone();
    let action = json!({"update": {"content": format!("{purpose}!")}}).to_string();
    script.write("Registry/ActOnRegistryItem", json!({"repository": "comments", "id": id, "actionJson": action})).await;
    script.write("Registry/DeleteRegistryItem", json!({"repository": "comments", "id": id})).await;
    for settings in [json!({"unique_names": true}), json!({"defaults": {"compatibility": "backward"}})] {
        script.write("Registry/ConfigureRegistry", json!({"settingsJson": settings.to_string()})).await;
    }
}
