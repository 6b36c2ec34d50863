//! Mailboxes on nodes that know only some calls, and on nodes whose responses are lost.

use std::time::Duration;

use meshstore_api::{
    Error,
    proto::v1::{self, mailbox_server::Mailbox},
};
use tonic::{Request, Response, Status};

use super::network::{Action, Network, Node};
use crate::Fence;

fn received(network: &Network) -> Vec<&'static str> {
    network.received().iter().map(|call| call.method).filter(|method| *method != "open").collect()
}

#[tokio::test(start_paused = true)]
async fn an_engine_sends_plain_messages_to_an_old_node() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    assert_eq!(client.mailbox("a").of_engine("lab", 0, None).send("b", "hello").await.unwrap(), "sent");
    assert_eq!(received(&network), ["commit", "send"]);

    let fenced = client.with_fence(Fence { lock: "presence:a".into(), token: 1 });
    let rule = "can only be used for writes, not for reads, sessions, the beginning of a transaction, or changes of the cluster";
    network.script(1, [Action::Fail(Error::invalid("fence", "", rule))]);
    assert_eq!(fenced.mailbox("a").of_engine("lab", 0, None).send("b", "hello").await.unwrap(), "sent");
    assert_eq!(received(&network)[2..], ["commit", "send"]);
}

#[tokio::test(start_paused = true)]
async fn a_commit_that_may_have_been_executed_is_not_repeated_as_a_send() {
    let network = Network::with(1, 1);
    let client = network.client(&[1]).connect().await.unwrap();
    network.script(1, [Action::Disconnect]);
    let error = client.mailbox("a").of_engine("lab", 0, None).send("b", "hello").await.unwrap_err();
    assert!(error.may_have_applied(), "{error}");
    assert!(!received(&network).contains(&"send"));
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

/// The mailboxes of a release without `Commit` and `Release`.
macro_rules! mailbox {
    ($($other:ident($request:ident) -> $response:ident;)*) => {
        #[tonic::async_trait]
        impl Mailbox for Node {
            async fn send(&self, request: Request<v1::SendRequest>) -> Result<Response<v1::SendResponse>, Status> {
                let revision = self.run_script("send", request.metadata(), request.get_ref().attempt).await?;
                let sent = vec![v1::SentMessage { id: "sent".into(), duplicate: false }];
                Ok(Response::new(v1::SendResponse { revision, leader_id: self.id, sent }))
            }

            async fn receive(&self, request: Request<v1::ReceiveRequest>) -> Result<Response<v1::ReceiveResponse>, Status> {
                let revision = self.run_script("receive", request.metadata(), None).await?;
                Ok(Response::new(v1::ReceiveResponse { revision, leader_id: self.id, deliveries: Vec::new() }))
            }

            async fn commit(
                &self,
                request: Request<v1::CommitMailRequest>,
            ) -> Result<Response<v1::CommitMailResponse>, Status> {
                self.run_script("commit", request.metadata(), request.get_ref().attempt).await?;
                Err(Status::unimplemented(""))
            }

            async fn release(&self, request: Request<v1::ReleaseClaimsRequest>) -> Result<Response<v1::WriteResponse>, Status> {
                self.run_script("release", request.metadata(), None).await?;
                Err(Status::unimplemented(""))
            }

            $(async fn $other(&self, _: Request<v1::$request>) -> Result<Response<v1::$response>, Status> {
                Err(Status::unimplemented(""))
            })*
        }
    };
}

mailbox! {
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
    list_dead_letters(ListDeadLettersRequest) -> ListDeadLettersResponse;
    redrive(RedriveRequest) -> RedriveResponse;
    configure(ConfigureMailboxRequest) -> WriteResponse;
    show(ShowMailboxRequest) -> ShowMailboxResponse;
    list(ListMailboxesRequest) -> ListMailboxesResponse;
    count(CountMailboxesRequest) -> CountMailboxesResponse;
    list_activity(ListMailboxActivityRequest) -> ListMailboxActivityResponse;
}
