//! The status that scripted nodes report about themselves and their cluster.

use meshstore_api::proto::v1;
use tonic::{Request, Response, Status};

use super::network::Node;

macro_rules! cluster {
    ($($other:ident($request:ident) -> $reply:ident;)*) => {
        #[tonic::async_trait]
        impl v1::cluster_server::Cluster for Node {
            async fn status(&self, _: Request<v1::StatusRequest>) -> Result<Response<v1::StatusResponse>, Status> {
                self.hang_if_frozen().await;
                let round_trip = self.network.0.lock().unwrap().round_trips.get(&self.id).copied();
                if let Some(round_trip) = round_trip {
                    tokio::time::sleep(round_trip).await;
                }
                let world = self.network.0.lock().unwrap();
                world.status.notify_waiters();
                let member = |id| v1::Member { node_id: id, client_address: format!("node{id}:7401"), ..Default::default() };
                let mut members: Vec<v1::Member> = (1..=3).map(member).collect();
                members.retain(|member| world.listeners.contains_key(&member.client_address));
                Ok(Response::new(v1::StatusResponse {
                    node_id: self.id,
                    leader_id: world.leader,
                    without_quorum: world.without_quorum && world.leader == self.id,
                    members,
                    ..Default::default()
                }))
            }

            type BackupStream = tokio_stream::Empty<Result<v1::BackupPart, Status>>;

            async fn backup(&self, _: Request<v1::BackupRequest>) -> Result<Response<Self::BackupStream>, Status> {
                Err(Status::unimplemented("backup"))
            }

            $(async fn $other(&self, _: Request<v1::$request>) -> Result<Response<v1::$reply>, Status> {
                Err(Status::unimplemented(stringify!($other)))
            })*
        }
    };
}

cluster! {
    list_members(ListMembersRequest) -> ListMembersResponse;
    add_member(AddMemberRequest) -> MemberResponse;
    remove_member(RemoveMemberRequest) -> MemberResponse;
    promote_member(PromoteMemberRequest) -> MemberResponse;
    update_member(UpdateMemberRequest) -> MemberResponse;
    transfer_leadership(TransferLeadershipRequest) -> MemberResponse;
    finish_upgrade(FinishUpgradeRequest) -> MemberResponse;
    examine(ExamineRequest) -> ExamineResponse;
    rotate_key(RotateKeyRequest) -> EncryptionStatus;
}
