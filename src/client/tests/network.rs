//! Scripted nodes behind in-memory connections, to test how the client handles failures and unknown outcomes.

use std::{
    collections::{HashMap, VecDeque},
    io,
    pin::Pin,
    sync::{Arc, Mutex},
    time::Duration,
};

use hyper_util::rt::TokioIo;
use meshstore_api::{
    Error,
    model::watch::WatchMessage,
    proto::v1::{
        broker_server::BrokerServer,
        calls_server::CallsServer,
        cluster_server::ClusterServer,
        lease_server::LeaseServer,
        lock_server::LockServer,
        mailbox_server::MailboxServer,
        mesh_server::MeshServer,
        session_server::SessionServer,
        watch_server::WatchServer,
        {self},
    },
};
use meshstore_server::edges::multiplex::Multiplex;
use tokio::{
    io::DuplexStream,
    sync::{Notify, mpsc, watch},
};
use tokio_stream::{Stream, StreamExt, wrappers::UnboundedReceiverStream};
use tonic::{Request, Response, Status, Streaming, codegen::http::Uri, service::Routes, transport};
use tower::util::BoxCloneSyncService;

use crate::{Builder, Client};

/// How a node handles the next write or read.
#[derive(Debug)]
pub(super) enum Action {
    /// Responds, with the revision.
    Respond(u64),
    /// Responds with an error.
    Fail(Error),
    /// Breaks the connection, so that the outcome is unknown.
    Disconnect,
    /// Never responds.
    Hang,
    /// Responds after this time.
    Delay(Duration),
}

/// A call that a node received.
#[derive(Clone, Debug, PartialEq)]
pub(super) struct ReceivedCall {
    pub(super) node: u64,
    pub(super) method: &'static str,
    pub(super) attempt: Option<v1::Attempt>,
}

/// The state that all nodes share.
#[derive(Default)]
pub(super) struct World {
    pub(super) received: Vec<ReceivedCall>,
    pub(super) scripts: HashMap<u64, VecDeque<Action>>,
    pub(super) sessions_opened: u64,
    pub(super) leader: u64,
    pub(super) expired: Vec<u64>,
    /// Nodes that accept connections but never respond.
    pub(super) frozen: Vec<u64>,
    /// How long nodes take to return their status.
    pub(super) round_trips: HashMap<u64, Duration>,
    /// Notified when a node is asked for its status.
    pub(super) status: Arc<Notify>,
    /// Whether the leader has lost its quorum.
    pub(super) without_quorum: bool,
    /// How many multiplexed streams were opened.
    pub(super) streams: usize,
    /// Nodes behind a proxy that hides the service for multiplexed streams.
    pub(super) unary_only: Vec<u64>,
    /// Tells a node's multiplexed streams that the node stops.
    pub(super) drains: HashMap<u64, watch::Sender<bool>>,
    /// The timeout header of the last call.
    pub(super) timeout: Option<String>,
    pub(super) listeners: HashMap<String, mpsc::UnboundedSender<io::Result<DuplexStream>>>,
}

/// A network of scripted nodes; node `i` is at `node<i>:7401`.
#[derive(Clone, Default)]
pub(super) struct Network(pub(super) Arc<Mutex<World>>);

#[derive(Clone)]
pub(super) struct Node {
    pub(super) id: u64,
    pub(super) network: Network,
}

impl Network {
    pub(super) fn with(nodes: u64, leader: u64) -> Self {
        let network = Self::default();
        network.0.lock().unwrap().leader = leader;
        (1..=nodes).for_each(|id| network.start(id));
        network
    }

    pub(super) fn start(&self, id: u64) {
        let (sender, receiver) = mpsc::unbounded_channel();
        self.0.lock().unwrap().listeners.insert(format!("node{id}:7401"), sender);
        let node = Node { id, network: self.clone() };
        let routes = Routes::new(MeshServer::new(node.clone()))
            .add_service(SessionServer::new(node.clone()))
            .add_service(LeaseServer::new(node.clone()))
            .add_service(LockServer::new(node.clone()))
            .add_service(MailboxServer::new(node.clone()))
            .add_service(WatchServer::new(node.clone()))
            .add_service(BrokerServer::new(node.clone()))
            .add_service(ClusterServer::new(node));
        let (drain, drained) = watch::channel(false);
        let network = self.clone();
        let counted = move |request: Request<()>| {
            let mut world = network.0.lock().unwrap();
            world.streams += 1;
            match world.unary_only.contains(&id) {
                true => Err(Status::unimplemented("")),
                false => Ok(request),
            }
        };
        let calls = Multiplex::scripted(BoxCloneSyncService::new(routes.clone()), drained);
        let routes = routes.add_service(CallsServer::with_interceptor(calls, counted));
        self.0.lock().unwrap().drains.insert(id, drain);
        let server = transport::Server::builder().add_routes(routes);
        tokio::spawn(server.serve_with_incoming(UnboundedReceiverStream::new(receiver)));
    }

    /// Stops a node: it accepts no more connections.
    pub(super) fn stop(&self, id: u64) {
        self.0.lock().unwrap().listeners.remove(&format!("node{id}:7401"));
    }

    pub(super) fn script(&self, id: u64, actions: impl IntoIterator<Item = Action>) {
        self.0.lock().unwrap().scripts.entry(id).or_default().extend(actions);
    }

    pub(super) fn client(&self, nodes: &[u64]) -> Builder {
        let network = self.clone();
        let connector = tower::service_fn(move |uri: Uri| {
            let listener = network.0.lock().unwrap().listeners.get(&uri.authority().unwrap().to_string()).cloned();
            std::future::ready(match listener {
                None => Err(io::Error::from(io::ErrorKind::ConnectionRefused)),
                Some(listener) => {
                    let (client_io, server_io) = tokio::io::duplex(1 << 16);
                    listener.send(Ok(server_io)).map(|()| TokioIo::new(client_io)).map_err(io::Error::other)
                }
            })
        });
        Client::builder()
            .endpoints(nodes.iter().map(|id| format!("node{id}:7401")))
            .seed(7)
            .connector(move |endpoint| endpoint.connect_with_connector_lazy(connector.clone()))
    }

    /// The calls that the nodes received, except for their status.
    pub(super) fn received(&self) -> Vec<ReceivedCall> {
        self.0.lock().unwrap().received.clone()
    }

    /// The attempts at writes, as (node, session, sequence, attempt, `answered_below`).
    pub(super) fn attempts(&self) -> Vec<(u64, u64, u64, u32, u64)> {
        let fields = |call: &ReceivedCall| {
            let v1::Attempt { session, sequence, answered_below, attempt } = call.attempt?;
            Some((call.node, session, sequence, attempt, answered_below))
        };
        self.received().iter().filter_map(fields).collect()
    }
}

impl Node {
    /// Waits forever if the node is frozen.
    pub(super) async fn hang_if_frozen(&self) {
        let frozen = self.network.0.lock().unwrap().frozen.contains(&self.id);
        if frozen {
            std::future::pending::<()>().await;
        }
    }

    pub(super) async fn run_script(
        &self,
        method: &'static str,
        metadata: &tonic::metadata::MetadataMap,
        attempt: Option<v1::Attempt>,
    ) -> Result<u64, Status> {
        let action = {
            let mut world = self.network.0.lock().unwrap();
            world.received.push(ReceivedCall { node: self.id, method, attempt });
            world.timeout = metadata.get("grpc-timeout").map(|value| value.to_str().unwrap().to_owned());
            if let Some(attempt) = attempt
                && world.expired.contains(&attempt.session)
            {
                return Err(Error::SessionExpired { session: attempt.session }.into());
            }
            world.scripts.get_mut(&self.id).and_then(VecDeque::pop_front).unwrap_or(Action::Respond(1))
        };
        self.hang_if_frozen().await;
        match action {
            Action::Respond(revision) => Ok(revision),
            Action::Fail(error) => Err(error.into()),
            Action::Disconnect => Err(Status::unavailable("connection reset")),
            Action::Hang => std::future::pending().await,
            Action::Delay(time) => {
                tokio::time::sleep(time).await;
                Ok(1)
            }
        }
    }

    pub(super) async fn write(
        &self,
        method: &'static str,
        metadata: &tonic::metadata::MetadataMap,
        attempt: Option<v1::Attempt>,
    ) -> Result<Response<v1::WriteResponse>, Status> {
        let revision = self.run_script(method, metadata, attempt).await?;
        let leader_id = self.network.0.lock().unwrap().leader;
        Ok(Response::new(v1::WriteResponse { revision, leader_id }))
    }

    fn header(&self, revision: u64) -> Option<v1::ReadHeader> {
        Some(v1::ReadHeader { revision, age_ms: 0, node_id: self.id, ended_early: false })
    }
}

/// Implements the service with the methods that the tests use. All others are refused.
macro_rules! mesh {
    ($($other:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl v1::mesh_server::Mesh for Node {
            async fn put_state(
                &self,
                request: Request<v1::PutStateRequest>,
            ) -> Result<Response<v1::WriteResponse>, Status> {
                self.write("put", request.metadata(), request.get_ref().attempt).await
            }

            async fn get_state(
                &self,
                request: Request<v1::GetStateRequest>,
            ) -> Result<Response<v1::GetStateResponse>, Status> {
                let revision = self.run_script("get", request.metadata(), None).await?;
                let header = self.header(revision);
                let version = Some(v1::Version::default());
                Ok(Response::new(v1::GetStateResponse { header, version, ..Default::default() }))
            }

            async fn list_config_keys(
                &self,
                request: Request<v1::ListConfigKeysRequest>,
            ) -> Result<Response<v1::ListConfigKeysResponse>, Status> {
                // The scripted revision is the number of pages that are left.
                let pages_left = self.run_script("list", request.metadata(), None).await?;
                let cursor = request.into_inner().page.unwrap_or_default().cursor;
                let next_cursor = if pages_left == 0 { String::new() } else { format!("{cursor}+") };
                let header = self.header(9);
                let keys = vec![format!("key{cursor}")];
                Ok(Response::new(v1::ListConfigKeysResponse { header, keys, next_cursor }))
            }

            async fn store_large_message(
                &self,
                request: Request<Streaming<v1::StoreLargeMessageRequest>>,
            ) -> Result<Response<v1::WriteResponse>, Status> {
                self.hang_if_frozen().await;
                let (metadata, _, mut frames) = request.into_parts();
                let Some(v1::store_large_message_request::Frame::Header(header)) =
                    frames.message().await?.and_then(|frame| frame.frame)
                else {
                    return Err(Status::invalid_argument("no header"));
                };
                let mut chunks = 0;
                while frames.message().await?.is_some() {
                    chunks += 1;
                }
                assert_eq!(chunks, header.chunks);
                self.write("large", &metadata, header.attempt).await
            }

            type ReadLargeMessageStream = Pin<Box<dyn Stream<Item = Result<v1::ReadLargeMessageResponse, Status>> + Send>>;

            async fn read_large_message(
                &self,
                _: Request<v1::ReadLargeMessageRequest>,
            ) -> Result<Response<Self::ReadLargeMessageStream>, Status> {
                Err(Status::unimplemented("not in this test"))
            }

            $(async fn $other(&self, _: Request<v1::$request>) -> Result<Response<v1::$reply>, Status> {
                Err(Status::unimplemented("not in this test"))
            })*
        }
    };
}

mesh! {
    store_message(StoreMessageRequest) -> WriteResponse;
    get_message(GetMessageRequest) -> GetMessageResponse;
    delete_message(DeleteMessageRequest) -> WriteResponse;
    list_messages(ListMessagesRequest) -> ListMessagesResponse;
    delete_state(DeleteStateRequest) -> WriteResponse;
    list_state(ListStateRequest) -> ListStateResponse;
    save_node_state(SaveNodeStateRequest) -> WriteResponse;
    get_node_state(GetNodeStateRequest) -> GetNodeStateResponse;
    delete_node_state(DeleteNodeStateRequest) -> WriteResponse;
    list_node_states(ListNodeStatesRequest) -> ListNodeStatesResponse;
    save_route(SaveRouteRequest) -> WriteResponse;
    get_route(GetRouteRequest) -> GetRouteResponse;
    list_routes(ListRoutesRequest) -> ListRoutesResponse;
    delete_route(DeleteRouteRequest) -> WriteResponse;
    save_config(SaveConfigRequest) -> WriteResponse;
    get_config(GetConfigRequest) -> GetConfigResponse;
    delete_config(DeleteConfigRequest) -> WriteResponse;
    transact(TransactRequest) -> TransactResponse;
    set_retention(SetRetentionRequest) -> WriteResponse;
    get_retention(GetRetentionRequest) -> GetRetentionResponse;
    delete_retention(DeleteRetentionRequest) -> WriteResponse;
    list_retention(ListRetentionRequest) -> ListRetentionResponse;
}

#[tonic::async_trait]
impl v1::session_server::Session for Node {
    async fn open_session(
        &self,
        request: Request<v1::OpenSessionRequest>,
    ) -> Result<Response<v1::OpenSessionResponse>, Status> {
        let mut world = self.network.0.lock().unwrap();
        world.sessions_opened += 1;
        let session = 100 * world.sessions_opened;
        world.received.push(ReceivedCall { node: self.id, method: "open", attempt: None });
        Ok(Response::new(v1::OpenSessionResponse { session, ttl_ms: request.get_ref().ttl_ms }))
    }

    async fn keep_session(
        &self,
        request: Request<v1::KeepSessionRequest>,
    ) -> Result<Response<v1::KeepSessionResponse>, Status> {
        let mut world = self.network.0.lock().unwrap();
        world.received.push(ReceivedCall { node: self.id, method: "keep", attempt: None });
        let session = request.get_ref().session;
        if world.expired.contains(&session) {
            return Err(Error::SessionExpired { session }.into());
        }
        Ok(Response::new(v1::KeepSessionResponse {}))
    }

    async fn close_session(
        &self,
        request: Request<v1::CloseSessionRequest>,
    ) -> Result<Response<v1::CloseSessionResponse>, Status> {
        let mut world = self.network.0.lock().unwrap();
        world.received.push(ReceivedCall { node: self.id, method: "close", attempt: None });
        world.expired.push(request.get_ref().session);
        Ok(Response::new(v1::CloseSessionResponse {}))
    }
}

#[tonic::async_trait]
impl v1::watch_server::Watch for Node {
    type WatchStream = Pin<Box<dyn Stream<Item = Result<v1::WatchResponse, Status>> + Send>>;

    /// Opens a stream without any events.
    async fn watch(&self, request: Request<v1::WatchRequest>) -> Result<Response<Self::WatchStream>, Status> {
        let revision = self.run_script("watch", request.metadata(), None).await?;
        let started: Result<v1::WatchResponse, Status> =
            Ok(WatchMessage::Started { node_id: self.id, revision }.into());
        Ok(Response::new(Box::pin(tokio_stream::once(started).chain(tokio_stream::pending()))))
    }
}
