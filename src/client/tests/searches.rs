//! Writes by filter, and queries within a transaction: only the leader can make them, and they may take
//! as long as any query.

use std::time::Duration;

use meshstore_api::{Result, proto::v1};
use serde_json::{Value, json};
use tonic::{Request, Response, Status};

use super::network::{Action, Network, Node, World};
use crate::{Client, Modified};

/// Longer than the first two attempts of a call with a deadline of ten seconds.
const LONG: Duration = Duration::from_secs(8);

macro_rules! broker {
    ($($other:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl v1::broker_server::Broker for Node {
            async fn update(&self, request: Request<v1::UpdateRequest>) -> Result<Response<v1::UpdateResponse>, Status> {
                let revision = self.run_script("update", request.metadata(), request.get_ref().attempt).await?;
                Ok(Response::new(v1::UpdateResponse { revision, leader_id: 1, ..Default::default() }))
            }

            $(async fn $other(&self, _: Request<v1::$request>) -> Result<Response<v1::$reply>, Status> {
                Err(Status::unimplemented(stringify!($other)))
            })*
        }
    };
}

broker! {
    request_collection(RequestCollectionRequest) -> RequestCollectionResponse;
    drop_collection(DropCollectionRequest) -> WriteResponse;
    swap_collections(SwapCollectionsRequest) -> WriteResponse;
    show_collection(ShowCollectionRequest) -> ShowCollectionResponse;
    list_collections(ListCollectionsRequest) -> ListCollectionsResponse;
    validate_collection(ValidateCollectionRequest) -> ValidateCollectionResponse;
    export_documents(ExportDocumentsRequest) -> ExportDocumentsResponse;
    import_documents(ImportDocumentsRequest) -> WriteResponse;
    insert(InsertRequest) -> InsertResponse;
    get_document(GetDocumentRequest) -> GetDocumentResponse;
    find(FindRequest) -> FindResponse;
    count_documents(CountDocumentsRequest) -> CountDocumentsResponse;
    aggregate(AggregateRequest) -> AggregateResponse;
    distinct(DistinctRequest) -> DistinctResponse;
    find_and_update(FindAndUpdateRequest) -> FindAndUpdateResponse;
    replace(ReplaceRequest) -> WriteResponse;
    delete_documents(DeleteDocumentsRequest) -> DeleteDocumentsResponse;
    grant_access(GrantAccessRequest) -> WriteResponse;
    revoke_access(RevokeAccessRequest) -> WriteResponse;
    list_grants(ListGrantsRequest) -> ListGrantsResponse;
    apply_manifest(ApplyManifestRequest) -> ApplyManifestResponse;
    list_access_requests(ListAccessRequestsRequest) -> ListAccessRequestsResponse;
    decide_access_request(DecideAccessRequestRequest) -> WriteResponse;
}

/// What happens to the nodes.
type Change = fn(&mut World);

fn change(network: &Network, change: impl FnOnce(&mut World)) {
    change(&mut network.0.lock().unwrap());
}

async fn client(network: &Network) -> Client {
    network.client(&[1, 2, 3]).deadline(Duration::from_secs(10)).connect().await.unwrap()
}

async fn update(client: &Client) -> Result<Modified> {
    update_where(client, json!({"state": "open"})).await
}

async fn update_where(client: &Client, filter: Value) -> Result<Modified> {
    client.broker("shop").collection("orders").update(&filter, &json!({"n": 1})).await
}

/// The node, sequence and attempt of each update that was received.
fn updates(network: &Network) -> Vec<(u64, u64, u32)> {
    network.attempts().into_iter().map(|(node, _, sequence, attempt, _)| (node, sequence, attempt)).collect()
}

#[tokio::test(start_paused = true)]
async fn a_long_write_is_not_retried_while_its_node_is_leader() {
    let network = Network::with(3, 1);
    let client = client(&network).await;
    network.script(1, [Action::Delay(LONG)]);
    update(&client).await.unwrap();
    assert_eq!(updates(&network), [(1, 1, 1)]);
}

#[tokio::test(start_paused = true)]
async fn a_long_write_fails_over_from_a_node_that_may_not_finish_it() {
    let cases: [(&str, Change); 3] = [
        ("it is frozen", |world| world.frozen.push(1)),
        ("it has lost its quorum", |world| world.without_quorum = true),
        ("it leads no longer", |world| world.leader = 2),
    ];
    for (case, apply_fault) in cases {
        let network = Network::with(3, 1);
        let client = client(&network).await;
        network.script(1, [Action::Hang]);
        change(&network, apply_fault);
        let started = tokio::time::Instant::now();
        update(&client).await.unwrap();
        let updates = updates(&network);
        assert_eq!(updates[0], (1, 1, 1), "{case}");
        assert_eq!((updates.len(), updates[1].1, updates[1].2), (2, 1, 2), "{case}: sent again in its place");
        let waited = started.elapsed();
        assert!((2_000..3_000).contains(&waited.as_millis()), "{case}: given up after the usual time, not {waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_write_is_retried_when_its_node_loses_the_quorum() {
    let network = Network::with(3, 1);
    let client = client(&network).await;
    network.script(1, [Action::Hang]);
    let cut = network.clone();
    let status_requests = network.0.lock().unwrap().status.clone();
    let cut = async move {
        // The node has reported twice that it has its quorum.
        status_requests.notified().await;
        status_requests.notified().await;
        change(&cut, |world| world.without_quorum = true);
    };
    let (updated, ()) = tokio::join!(update(&client), cut);
    updated.unwrap();
    assert_eq!(updates(&network).len(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_long_read_in_a_transaction_is_not_retried_while_its_node_is_leader() {
    let network = Network::with(3, 1);
    let client = Client { transaction: Some("1-1".parse().unwrap()), ..client(&network).await };
    let read = async || client.state().get("key").await.map(drop);
    network.script(1, [Action::Delay(LONG)]);
    read().await.unwrap();
    assert_eq!(network.received().len(), 1);
    change(&network, |world| world.without_quorum = true);
    network.script(1, [Action::Delay(LONG)]);
    read().await.unwrap();
    assert_eq!(network.received().len(), 3, "a leader without a quorum may have lost the transaction");
}

#[tokio::test(start_paused = true)]
async fn a_short_write_is_retried_although_its_node_is_leader() {
    let network = Network::with(3, 1);
    let client = client(&network).await;
    network.script(1, [Action::Hang]);
    assert_eq!(super::put(&client).await, Ok(1));
    assert_eq!(updates(&network).len(), 2);
    let client = self::client(&network).await;
    network.script(1, [Action::Hang]);
    update_where(&client, json!({"_id": "a"})).await.unwrap();
    assert_eq!(updates(&network).len(), 4, "also a change that needs no search");
}
