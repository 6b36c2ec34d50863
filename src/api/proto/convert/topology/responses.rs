//! Converts results about the topology to messages.

use super::list;
use crate::{
    Error, Result,
    model::{mesh::Page, topology::Edit},
    proto::v1,
};

read_response!(ListMeshesResponse, Page<v1::MeshInfo>, |page| Self {
    meshes: page.items,
    next_cursor: page.next_cursor
});
read_response!(ListNodesResponse, Page<v1::NodeInfo>, |page| Self { nodes: page.items, next_cursor: page.next_cursor });
read_response!(ListRegionsResponse, Page<v1::RegionInfo>, |page| Self {
    regions: page.items,
    next_cursor: page.next_cursor
});
read_response!(HistoryResponse, Page<v1::HistoryEntry>, |page| Self {
    entries: page.items,
    next_cursor: page.next_cursor
});
read_response!(ShowMeshResponse, (v1::MeshInfo, Option<v1::PendingChange>), |(mesh, pending)| Self {
    mesh: Some(mesh),
    pending
});
read_response!(ShowNodeResponse, v1::NodeInfo, |node| Self { node: Some(node) });
read_response!(GetRoutesForNodeResponse, Vec<v1::RouteInfo>, |routes| Self { routes });
read_response!(DiffResponse, Vec<Edit>, |edits| Self { edits: list::convert(edits) });
read_response!(GetLocalIdentityResponse, (u64, Option<String>), |(storage_node_id, identity)| Self {
    storage_node_id,
    identity_id: identity.unwrap_or_default()
});

/// Converts the items of a page to messages.
pub fn for_wire<T, U: TryFrom<T, Error = impl Into<Error>>>(page: Page<T>) -> Result<Page<U>> {
    let Page { items, next_cursor, revision } = page;
    let items = items.into_iter().map(|item| item.try_into().map_err(Into::into)).collect::<Result<_>>()?;
    Ok(Page { items, next_cursor, revision })
}
