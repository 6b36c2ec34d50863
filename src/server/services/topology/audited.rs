//! Records changes of the topology in the audit trail.
//!
//! A record names only the kind of call. What was changed is in the topology's history, at the record's revision.

use meshstore_api::proto::v1;
use serde_json::json;

use super::Topology;
use crate::{
    middleware::{
        audit::{Audited, Subject, Summary, audited},
        request::Request,
    },
    services::handlers::{self, RpcResult},
};

fn subject(call: &str) -> Subject {
    Subject::new("", "", &json!({ "call": call }).to_string())
}

fn is_real_apply(request: &v1::ApplyRequest) -> bool {
    !request.dry_run
}

fn is_real_rollback(request: &v1::RollbackRequest) -> bool {
    !request.dry_run
}

fn is_real_mesh_rollback(request: &v1::RollbackMeshRequest) -> bool {
    !request.dry_run
}

audited! {
    handlers::Topology, for Topology;
    changes {
        seed_mesh(SeedMeshRequest) -> SeedMeshResponse: "change-topology", |_request| subject("seed-mesh");
        join_mesh(JoinMeshRequest) -> CreatedResponse: "change-topology", |_request| subject("join-mesh");
        leave_mesh(LeaveMeshRequest) -> WriteResponse: "change-topology", |_request| subject("leave-mesh");
        evict_node(EvictNodeRequest) -> WriteResponse: "change-topology", |_request| subject("evict-node");
        modify_mesh(ModifyMeshRequest) -> WriteResponse: "change-topology", |_request| subject("modify-mesh");
        delete_mesh(DeleteMeshRequest) -> WriteResponse: "change-topology", |_request| subject("delete-mesh");
        modify_node(ModifyNodeRequest) -> WriteResponse: "change-topology", |_request| subject("modify-node");
        add_route(AddRouteRequest) -> CreatedResponse: "change-topology", |_request| subject("add-route");
        modify_route(ModifyRouteRequest) -> WriteResponse: "change-topology", |_request| subject("modify-route");
        delete_route(DeleteMeshRouteRequest) -> WriteResponse: "change-topology", |_request| subject("delete-route");
        add_region(AddRegionRequest) -> CreatedResponse: "change-topology", |_request| subject("add-region");
        modify_region(ModifyRegionRequest) -> WriteResponse: "change-topology", |_request| subject("modify-region");
        delete_region(DeleteRegionRequest) -> WriteResponse: "change-topology", |_request| subject("delete-region");
        apply(ApplyRequest) -> ApplyResponse: "change-topology", |_request| subject("apply"), if is_real_apply;
        confirm(ConfirmRequest) -> WriteResponse: "change-topology", |_request| subject("confirm");
        reject(RejectRequest) -> ApplyResponse: "change-topology", |_request| subject("reject");
        rollback(RollbackRequest) -> ApplyResponse:
            "change-topology", |_request| subject("rollback"), if is_real_rollback;
        rollback_mesh(RollbackMeshRequest) -> ApplyResponse:
            "change-topology", |_request| subject("rollback"), if is_real_mesh_rollback;
    }
    reads {}
    others {
        show_mesh(ShowMeshRequest) -> ShowMeshResponse;
        list_meshes(ListMeshesRequest) -> ListMeshesResponse;
        show_node(ShowNodeRequest) -> ShowNodeResponse;
        list_nodes(ListNodesRequest) -> ListNodesResponse;
        show_topology(ShowTopologyRequest) -> ShowTopologyResponse;
        get_routes_for_node(GetRoutesForNodeRequest) -> GetRoutesForNodeResponse;
        list_regions(ListRegionsRequest) -> ListRegionsResponse;
        history(HistoryRequest) -> HistoryResponse;
        diff(DiffRequest) -> DiffResponse;
        get_local_identity(GetLocalIdentityRequest) -> GetLocalIdentityResponse;
        set_local_identity(SetLocalIdentityRequest) -> WriteResponse;
        report_applied(ReportAppliedRequest) -> WriteResponse;
        show_applied(ShowAppliedRequest) -> ShowAppliedResponse;
        wait_until_applied(WaitUntilAppliedRequest) -> ShowAppliedResponse;
    }
}
