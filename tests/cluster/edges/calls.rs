//! The calls used to test every edge, from the native API or the etcd API.

use bytes::Bytes;
use meshstore::proto::v1;
use meshstore_etcd::wire::{
    path, {self},
};
use serde_json::json;

use super::edge::{Call, Edge, base64};

pub fn put(edge: Edge, key: &str, bytes: usize) -> Call {
    let value = Bytes::from(vec![b'x'; bytes]);
    if !edge.is_etcd() {
        let put = v1::PutStateRequest { key: key.into(), value, ..Default::default() };
        return Call::new("/meshstore.v1.Mesh/PutState", &put);
    }
    let json = json!({ "key": base64(key), "value": base64(&value) });
    let put = wire::PutRequest { key: key.to_owned().into(), value, ..Default::default() };
    Call::new(path::PUT, &put).at_gateway("/v3/kv/put", json)
}

/// Reads all keys that begin with a letter.
pub fn list(edge: Edge, letter: u8) -> Call {
    if !edge.is_etcd() {
        let list = v1::ListStateRequest { prefix: char::from(letter).into(), ..Default::default() };
        return Call::new("/meshstore.v1.Mesh/ListState", &list);
    }
    let json = json!({ "key": base64([letter]), "range_end": base64([letter + 1]) });
    let range =
        wire::RangeRequest { key: vec![letter].into(), range_end: vec![letter + 1].into(), ..Default::default() };
    Call::new(path::RANGE, &range).at_gateway("/v3/kv/range", json)
}

/// Like [`list`] for the etcd edges, in descending key order. Such a response is built in one piece.
pub fn list_descending(letter: u8) -> Call {
    let json = json!({ "key": base64([letter]), "range_end": base64([letter + 1]), "sort_order": "DESCEND" });
    let range = wire::RangeRequest {
        key: vec![letter].into(),
        range_end: vec![letter + 1].into(),
        sort_order: wire::range_request::SortOrder::Descend.into(),
        ..Default::default()
    };
    Call::new(path::RANGE, &range).at_gateway("/v3/kv/range", json)
}

/// Waits for a revision that never comes.
pub fn read_at_future_revision() -> Call {
    let mode = Some(v1::read_options::Mode::AtLeastRevision(1 << 40));
    let read = Some(v1::ReadOptions { mode, ..Default::default() });
    Call::new("/meshstore.v1.Mesh/GetState", &v1::GetStateRequest { read, key: "key".into() })
}

/// A request within all size limits that would take over 128 MiB when decoded.
pub fn many_empty_parts(edge: Edge) -> Call {
    if !edge.is_etcd() {
        let wrap = |filter| v1::Filter { filter: Some(filter) };
        let deep = (0..30).fold(v1::Filter::default(), |inner, _| wrap(v1::filter::Filter::Not(Box::new(inner))));
        let filters = vec![deep; if matches!(edge, Edge::Connect | Edge::Console) { 6_000 } else { 20_000 }];
        let filter = Some(wrap(v1::filter::Filter::All(v1::FilterList { filters })));
        return Call::new("/meshstore.v1.Storage/Count", &v1::StorageCountRequest { filter, ..Default::default() });
    }
    let json = json!({ "success": vec![json!({ "request_txn": {} }); 49_000] });
    let txn = wire::TxnRequest { compare: vec![wire::Compare::default(); 600_000], ..Default::default() };
    Call::new(path::TXN, &txn).at_gateway("/v3/kv/txn", json)
}

/// Watches a key that never changes, with no progress events for a minute.
pub fn watch(edge: Edge) -> Call {
    if !edge.is_etcd() {
        let keys = v1::WatchKeys { keys: Some(v1::watch_keys::Keys::Key("quiet".into())) };
        let what = Some(v1::watch_request::What::State(keys));
        return Call::new(
            "/meshstore.v1.Watch/Watch",
            &v1::WatchRequest { what, progress_ms: 60_000, ..Default::default() },
        );
    }
    let create = wire::WatchCreateRequest { key: "quiet".into(), ..Default::default() };
    let request = wire::WatchRequest { request_union: Some(wire::watch_request::RequestUnion::CreateRequest(create)) };
    Call::new(path::WATCH, &request).at_gateway("/v3/watch", json!({ "create_request": { "key": base64("quiet") } }))
}

pub fn grant_lease(edge: Edge) -> Call {
    if !edge.is_etcd() {
        return Call::new("/meshstore.v1.Lease/Grant", &v1::GrantLeaseRequest { ttl_ms: 60_000, ..Default::default() });
    }
    Call::new(path::GRANT, &wire::LeaseGrantRequest { ttl: 60, id: 0 })
        .at_gateway("/v3/lease/grant", json!({ "TTL": 60 }))
}

/// A large request of the type that an unauthenticated caller gets furthest with.
pub fn unauthenticated_request(edge: Edge, bytes: usize) -> Call {
    let name = "x".repeat(bytes);
    match edge {
        Edge::Grpc | Edge::GrpcWeb => {
            Call::new("/grpc.health.v1.Health/Check", &tonic_health::pb::HealthCheckRequest { service: name })
        }
        Edge::StreamOfCalls | Edge::Connect | Edge::Console => put(edge, "key", bytes),
        Edge::EtcdGrpc | Edge::EtcdGrpcWeb | Edge::EtcdGateway => {
            let json = json!({ "name": name });
            let login = wire::AuthenticateRequest { name, password: String::new() };
            Call::new(path::AUTHENTICATE, &login).at_gateway("/v3/auth/authenticate", json)
        }
    }
}
