//! The `Mesh` service: messages, state, node states, routes and configuration. All handlers follow one pattern.

mod large_messages;

use std::sync::Arc;

use meshstore_api::{
    model::{
        document::Permission,
        mesh::{MessageFilter, PageRequest},
        update_mask::UpdateMask,
    },
    proto::{convert::required, v1},
};
use meshstore_core::View;
use meshstore_domain::{
    WriteResult, lease,
    mesh::{config, message, node_state, retention, route, state, transaction},
};
use meshstore_node::Node;
use tonic::{Response, Streaming};

use self::large_messages::{Frames, Uploads};
use super::{
    handlers::{self, RpcResult},
    mailbox::routing::MeshCache,
};
use crate::{
    execution::{self, Decision, DependsOn},
    middleware::{call::Call, request::Request},
};

/// The `Mesh` service.
pub(super) struct Mesh {
    node: Arc<Node>,
    uploads: Uploads,
}

impl Mesh {
    pub(super) fn new(node: Arc<Node>, meshes: Arc<MeshCache>) -> Self {
        Self { uploads: Uploads::new(Arc::clone(&node), meshes), node }
    }
}

impl handlers::Mesh for Mesh {
    async fn store_message(self: Arc<Self>, request: Request<v1::StoreMessageRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::StoreMessageRequest { attempt, message }) = Call::open_addressed(&self.node, request).await?;
        let message = required("message", message)?;
        call.write(&self.node, attempt, message::store(message.into())?).await
    }

    async fn get_message(
        self: Arc<Self>,
        request: Request<v1::GetMessageRequest>,
    ) -> RpcResult<v1::GetMessageResponse> {
        let (mut call, v1::GetMessageRequest { read, id }) = Call::open(request).await?;
        let check_parties = call.require_message(Permission::Read).await?;
        let get = |view: &View| {
            message::get(view, &id).and_then(|stored| check_parties(view, &stored.value).map(|()| stored))
        };
        call.read(&self.node, read, None, get).await
    }

    async fn delete_message(
        self: Arc<Self>,
        request: Request<v1::DeleteMessageRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (mut call, v1::DeleteMessageRequest { attempt, id }) = Call::open(request).await?;
        drop(call.require_message(Permission::Write).await?);
        call.write(&self.node, attempt, message::delete(&id)?).await
    }

    async fn list_messages(
        self: Arc<Self>,
        request: Request<v1::ListMessagesRequest>,
    ) -> RpcResult<v1::ListMessagesResponse> {
        let (call, request) = Call::open_addressed(&self.node, request).await?;
        let filter = MessageFilter::from(&request);
        let page = PageRequest::from(request.page);
        let list = message::list(&filter, &page)?;
        call.list(&self.node, request.read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn store_large_message(
        self: Arc<Self>,
        request: Request<Streaming<v1::StoreLargeMessageRequest>>,
    ) -> RpcResult<v1::WriteResponse> {
        self.uploads.store(request).await
    }
    async fn read_large_message(self: Arc<Self>, request: Request<v1::ReadLargeMessageRequest>) -> RpcResult<Frames> {
        large_messages::read(&self.node, request).await
    }

    async fn set_retention(self: Arc<Self>, request: Request<v1::SetRetentionRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::SetRetentionRequest { attempt, mailbox, retention, update_mask }) =
            Call::open_addressed(&self.node, request).await?;
        let rule = required("retention", retention)?.into();
        let mask = UpdateMask(update_mask);
        call.change(&self.node, attempt, |view| retention::edit(view, &mailbox, rule, &mask)).await
    }

    async fn get_retention(
        self: Arc<Self>,
        request: Request<v1::GetRetentionRequest>,
    ) -> RpcResult<v1::GetRetentionResponse> {
        let (call, v1::GetRetentionRequest { read, mailbox }) = Call::open_addressed(&self.node, request).await?;
        call.read(&self.node, read, None, |view| retention::get(view, &mailbox)).await
    }

    async fn delete_retention(
        self: Arc<Self>,
        request: Request<v1::DeleteRetentionRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteRetentionRequest { attempt, mailbox }) = Call::open_addressed(&self.node, request).await?;
        call.change(&self.node, attempt, |view| retention::delete(view, &mailbox)).await
    }

    async fn list_retention(
        self: Arc<Self>,
        request: Request<v1::ListRetentionRequest>,
    ) -> RpcResult<v1::ListRetentionResponse> {
        let (call, v1::ListRetentionRequest { read, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = retention::list(&page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn put_state(self: Arc<Self>, request: Request<v1::PutStateRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::PutStateRequest { attempt, key, value, lease }) = Call::open(request).await?;
        call.write(&self.node, attempt, state::put(&key, value)?.attached_to(lease)?).await
    }

    async fn get_state(self: Arc<Self>, request: Request<v1::GetStateRequest>) -> RpcResult<v1::GetStateResponse> {
        let (call, v1::GetStateRequest { read, key }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| Ok((key.clone(), state::get(view, &key)?))).await
    }

    async fn delete_state(self: Arc<Self>, request: Request<v1::DeleteStateRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteStateRequest { attempt, key }) = Call::open(request).await?;
        call.write(&self.node, attempt, state::delete(&key)?).await
    }

    async fn list_state(self: Arc<Self>, request: Request<v1::ListStateRequest>) -> RpcResult<v1::ListStateResponse> {
        let (call, v1::ListStateRequest { read, prefix, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = state::list(&prefix, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn save_node_state(
        self: Arc<Self>,
        request: Request<v1::SaveNodeStateRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::SaveNodeStateRequest { attempt, node_id, state_json, lease }) = Call::open(request).await?;
        call.write(&self.node, attempt, node_state::save(&node_id, state_json)?.attached_to(lease)?).await
    }

    async fn get_node_state(
        self: Arc<Self>,
        request: Request<v1::GetNodeStateRequest>,
    ) -> RpcResult<v1::GetNodeStateResponse> {
        let (call, v1::GetNodeStateRequest { read, node_id }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| Ok((node_id.clone(), node_state::get(view, &node_id)?))).await
    }

    async fn delete_node_state(
        self: Arc<Self>,
        request: Request<v1::DeleteNodeStateRequest>,
    ) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteNodeStateRequest { attempt, node_id }) = Call::open(request).await?;
        call.write(&self.node, attempt, node_state::delete(&node_id)?).await
    }

    async fn list_node_states(
        self: Arc<Self>,
        request: Request<v1::ListNodeStatesRequest>,
    ) -> RpcResult<v1::ListNodeStatesResponse> {
        let (call, v1::ListNodeStatesRequest { read, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = node_state::list(&page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn save_route(self: Arc<Self>, request: Request<v1::SaveRouteRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::SaveRouteRequest { attempt, destination, route_json, lease }) = Call::open(request).await?;
        call.write(&self.node, attempt, route::save(&destination, route_json)?.attached_to(lease)?).await
    }

    async fn get_route(self: Arc<Self>, request: Request<v1::GetRouteRequest>) -> RpcResult<v1::GetRouteResponse> {
        let (call, v1::GetRouteRequest { read, destination }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| Ok((destination.clone(), route::get(view, &destination)?))).await
    }

    async fn delete_route(self: Arc<Self>, request: Request<v1::DeleteRouteRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteRouteRequest { attempt, destination }) = Call::open(request).await?;
        call.write(&self.node, attempt, route::delete(&destination)?).await
    }

    async fn list_routes(
        self: Arc<Self>,
        request: Request<v1::ListRoutesRequest>,
    ) -> RpcResult<v1::ListRoutesResponse> {
        let (call, v1::ListRoutesRequest { read, prefix, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = route::list(&prefix, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn save_config(self: Arc<Self>, request: Request<v1::SaveConfigRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::SaveConfigRequest { attempt, key, value_json, lease }) = Call::open(request).await?;
        call.write(&self.node, attempt, config::save(&key, value_json)?.attached_to(lease)?).await
    }

    async fn get_config(self: Arc<Self>, request: Request<v1::GetConfigRequest>) -> RpcResult<v1::GetConfigResponse> {
        let (call, v1::GetConfigRequest { read, key }) = Call::open(request).await?;
        call.read(&self.node, read, None, |view| Ok((key.clone(), config::get(view, &key)?))).await
    }

    async fn delete_config(self: Arc<Self>, request: Request<v1::DeleteConfigRequest>) -> RpcResult<v1::WriteResponse> {
        let (call, v1::DeleteConfigRequest { attempt, key }) = Call::open(request).await?;
        call.write(&self.node, attempt, config::delete(&key)?).await
    }

    async fn list_config_keys(
        self: Arc<Self>,
        request: Request<v1::ListConfigKeysRequest>,
    ) -> RpcResult<v1::ListConfigKeysResponse> {
        let (call, v1::ListConfigKeysRequest { read, prefix, page }) = Call::open(request).await?;
        let page = PageRequest::from(page);
        let list = config::list_keys(&prefix, &page)?;
        call.list(&self.node, read, list.revision(), page.limit, |view| list.read(view)).await
    }

    async fn transact(self: Arc<Self>, request: Request<v1::TransactRequest>) -> RpcResult<v1::TransactResponse> {
        let (call, mut request) = Call::open_addressed(&self.node, request).await?;
        let attempt = request.attempt.take();
        let keeps_leases = request.keep_leases;
        let write = transaction::write(request.try_into()?)?;
        let target = call.enter(self.node.as_ref()).await?;
        let caller = call.caller(attempt)?;
        let done = if keeps_leases {
            let decide =
                |view: &View| Ok(Decision { write: Some(lease::keep_leases(view, write.clone())?), found: () });
            Box::pin(execution::change(&target, caller, DependsOn::View, decide)).await?
        } else {
            execution::write(&target, caller, write).await?
        };
        let WriteResult { revision, succeeded } = done.decided();
        Ok(Response::new(v1::TransactResponse { revision, leader_id: self.node.id(), succeeded }))
    }
}
