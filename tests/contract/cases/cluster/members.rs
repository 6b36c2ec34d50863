//! Cluster membership: status, and refused changes. No case changes the members, since all cases share the cluster.

use meshstore::{Client, Error};

use crate::contract::cases::{assert_missing, cases, invalid_field};

/// An id that no node has.
const NOBODY: u64 = 9_999;

fn refused<T: std::fmt::Debug>(result: meshstore::Result<T>) -> String {
    match result {
        Err(Error::Refused(reason)) => reason,
        other => panic!("not refused: {other:?}"),
    }
}

async fn the_leader_reports_the_status_of_all_members(client: &Client) {
    client.state().put(&crate::contract::cases::unique("members"), "v").await.unwrap();
    let listed = client.cluster().members().await.unwrap();
    assert!(listed.term > 0 && listed.last_log_index > 0);
    let mut leaders = Vec::new();
    for status in listed.members {
        let member = status.member.unwrap();
        assert!(member.voter && !status.to_be_voter && !status.to_be_added && !status.to_be_removed);
        assert_eq!((status.unreachable.as_str(), status.version.is_empty()), ("", false), "node {}", member.node_id);
        assert!(member.peer_address.contains(':') && member.client_address.contains(':'));
        leaders.extend(member.leader.then_some(member.node_id));
    }
    assert_eq!(leaders, [listed.leader_id]);
}

async fn a_non_member_cannot_be_changed(client: &Client) {
    let cluster = client.cluster();
    let name = "node 9999";
    assert_missing(cluster.remove(NOBODY).await, "member", name);
    assert_missing(cluster.promote(NOBODY).await, "member", name);
    assert_missing(cluster.update(NOBODY, Some("127.0.0.1:1".into()), None).await, "member", name);
    assert_missing(cluster.transfer_leadership(NOBODY).await, "member", name);
}

async fn ids_and_addresses_are_checked(client: &Client) {
    let cluster = client.cluster();
    let member = cluster.members().await.unwrap().members.remove(0).member.unwrap();
    let id = member.node_id;
    assert_eq!(invalid_field(cluster.add(0, "127.0.0.1:1", false).await), "node_id");
    assert_eq!(invalid_field(cluster.remove(0).await), "node_id");
    assert_eq!(invalid_field(cluster.promote(0).await), "node_id");
    for wrong in ["", "here", "127.0.0.1", "127.0.0.1:0", "0.0.0.0:7501", "[::1:7501"] {
        assert_eq!(invalid_field(cluster.add(NOBODY, wrong, false).await), "peer_address", "{wrong}");
    }
    assert_eq!(invalid_field(cluster.update(id, Some("here".into()), None).await), "peer_address");
    assert_eq!(invalid_field(cluster.update(id, None, Some("here".into())).await), "client_address");
    assert_eq!(invalid_field(cluster.update(id, None, None).await), "peer_address");
    // Setting the current addresses changes nothing, and is no error.
    cluster.update(id, Some(member.peer_address), Some(member.client_address)).await.unwrap();
}

async fn only_an_empty_node_that_waits_is_added(client: &Client) {
    let cluster = client.cluster();
    let member = cluster.members().await.unwrap().members.remove(0).member.unwrap();
    let id = member.node_id;
    assert!(refused(cluster.add(id, &member.peer_address, false).await).contains("is a member already"));
    let other = refused(cluster.add(NOBODY, &member.peer_address, false).await);
    assert!(other.contains(&format!("node {id} is running at {}", member.peer_address)), "{other}");
    let nobody = refused(cluster.add(NOBODY, "127.0.0.1:1", false).await);
    assert!(nobody.contains("start the node there first"), "{nobody}");
    assert_missing(cluster.remove(NOBODY).await, "member", "node 9999");
}

async fn a_new_address_must_reach_the_same_node(client: &Client) {
    let cluster = client.cluster();
    let members = cluster.members().await.unwrap().members;
    let member_at = |at: usize| members[at].member.clone().unwrap();
    let nobody = refused(cluster.update(member_at(0).node_id, Some("127.0.0.1:1".into()), None).await);
    assert!(nobody.contains("cannot be reached at 127.0.0.1:1") && nobody.ends_with("nothing was changed"), "{nobody}");
    if members.len() > 1 {
        let taken = refused(cluster.update(member_at(0).node_id, Some(member_at(1).peer_address), None).await);
        assert!(taken.contains(&format!("is the address of node {}", member_at(1).node_id)), "{taken}");
    }
    assert_eq!(
        cluster.members().await.unwrap().members[0].member.as_ref().unwrap().peer_address,
        member_at(0).peer_address
    );
}

async fn the_last_voter_stays_and_leadership_is_transferred(client: &Client) {
    let cluster = client.cluster();
    let listed = cluster.members().await.unwrap();
    if let [only] = listed.members.as_slice() {
        let id = only.member.as_ref().unwrap().node_id;
        assert!(refused(cluster.remove(id).await).contains("is the last voter"));
        assert!(refused(cluster.transfer_leadership(0).await).contains("no other voter responds"));
        cluster.transfer_leadership(id).await.unwrap();
        return;
    }
    for status in &listed.members {
        let id = status.member.as_ref().unwrap().node_id;
        cluster.transfer_leadership(id).await.unwrap();
        // Holds unless an election happens between the two calls, for which there is no reason here.
        assert_eq!(cluster.members().await.unwrap().leader_id, id);
    }
}

cases! {
    real_time:
    the_leader_reports_the_status_of_all_members,
    a_non_member_cannot_be_changed,
    ids_and_addresses_are_checked,
    only_an_empty_node_that_waits_is_added,
    a_new_address_must_reach_the_same_node,
    the_last_voter_stays_and_leadership_is_transferred,
}
