//! Mailboxes on nodes whose responses are lost.

use std::time::Duration;

use meshstore_api::{
    Error,
    proto::v1::{self, mailbox_server::Mailbox},
};
use tonic::{Request, Response, Status};

use super::network::{Action, Network, Node};

fn received(network: &Network) -> Vec<&'static str> {
    network.received().iter().map(|call| call.method).filter(|method| *method != "open").collect()
}

#[tokio::test(start_paused = true)]
async fn a_receive_is_released_once_unless_its_outcome_is_known() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap().with_deadline(Duration::from_millis(400));
    let mailbox = client.mailbox("a");

    network.script(1, [Action::Respond(1), Action::Fail(Error::PermissionDenied("no".into()))]);
    assert!(mailbox.receive(1, Duration::ZERO).await.unwrap().is_empty());
    assert!(mailbox.receive(1, Duration::ZERO).await.is_err());
    client.close_session().await.unwrap();
    assert_eq!(received(&network), ["receive"; 2]);

    network.script(1, [Action::Hang]);
    assert!(tokio::time::timeout(Duration::from_millis(100), mailbox.next()).await.is_err());
    client.close_session().await.unwrap();
    assert_eq!(received(&network)[2..], ["receive", "release"]);

    network.script(1, [Action::Hang]);
    assert!(matches!(mailbox.receive(1, Duration::ZERO).await, Err(Error::DeadlineExceeded { .. })));
    client.close_session().await.unwrap();
    assert_eq!(received(&network)[4..], ["receive", "release"]);
}

/// Mailboxes that are always empty.
macro_rules! mailbox {
    ($($other:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl Mailbox for Node {
            async fn receive(&self, request: Request<v1::ReceiveRequest>) -> Result<Response<v1::ReceiveResponse>, Status> {
                let revision = self.run_script("receive", request.metadata(), None).await?;
                Ok(Response::new(v1::ReceiveResponse { revision, leader_id: self.id, deliveries: Vec::new() }))
            }

            async fn release(&self, request: Request<v1::ReleaseClaimsRequest>) -> Result<Response<v1::WriteResponse>, Status> {
                let revision = self.run_script("release", request.metadata(), None).await?;
                Ok(Response::new(v1::WriteResponse { revision, leader_id: self.id }))
            }

            $(async fn $other(&self, _: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                Err(Status::unimplemented(""))
            })*
        }
    };
}

mailbox! {
    send(SendRequest) -> SendResponse;
    commit(CommitMailRequest) -> CommitMailResponse;
    send_from_outbox(SendFromOutboxRequest) -> SendFromOutboxResponse;
    ack(AckRequest) -> AckResponse;
    nack(NackRequest) -> WriteResponse;
    extend(ExtendRequest) -> WriteResponse;
    consume(ConsumeRequest) -> ConsumeResponse;
    route(RouteMailRequest) -> RouteMailResponse;
    request(RequestReplyRequest) -> RequestReplyResponse;
    purge(PurgeMailboxRequest) -> PurgeMailboxResponse;
    subscribe(SubscribeRequest) -> WriteResponse;
    unsubscribe(UnsubscribeRequest) -> WriteResponse;
    list_subscriptions(ListSubscriptionsRequest) -> ListSubscriptionsResponse;
    redrive_to(RedriveToRequest) -> RedriveResponse;
    trace(TraceMessageRequest) -> TraceMessageResponse;
    list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse;
    redrive(RedriveRequest) -> RedriveResponse;
    configure(ConfigureMailboxRequest) -> WriteResponse;
    show(ShowMailboxRequest) -> ShowMailboxResponse;
    list(ListMailboxesRequest) -> ListMailboxesResponse;
    count(CountMailboxesRequest) -> CountMailboxesResponse;
    list_activity(ListMailboxActivityRequest) -> ListMailboxActivityResponse;
}
