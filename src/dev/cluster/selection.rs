//! Resolves node selectors like `leader` or `1,3`, and formats lists of nodes.

use std::{collections::BTreeSet, fmt::Display, time::Duration};

use meshstore_platform::os::{self, Ports};

use super::Supervisor;
use crate::{Error, Party, Result};

/// How long to wait for a leader to be elected.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(30);

impl Supervisor {
    /// Waits for a leader. Errors: `Unavailable` on timeout, or immediately if the faults leave no connected majority.
    pub(super) async fn leader(&self) -> Result<u64> {
        let outcome = self.wait_for(ELECTION_TIMEOUT, |state| match state.quorum() {
            Some(quorum) => Some(Ok(quorum.leader)),
            None if state.chaos.is_some() || state.members.keys().any(|id| state.reaches_majority(*id)) => None,
            None => Some(Err("no majority of the nodes runs and is connected")),
        });
        let outcome = outcome.await.unwrap_or(Err("no election has succeeded"));
        outcome.map_err(|reason| {
            Error::Unavailable(format!("there is no leader: {reason}; see `meshstore dev status` and `heal`"))
        })
    }

    /// Resolves a selector list to node ids.
    pub(super) async fn select(&self, list: &str) -> Result<Vec<u64>> {
        let parties = self.select_groups(&[list.to_owned()]).await?.concat();
        if ids_of(&parties).len() < parties.len() {
            return Err(Error::Invalid("only a partition, throttle or drop-packets can name clients".into()));
        }
        Ok(ids_of(&parties))
    }

    /// Resolves each selector list to its parties. The leader is looked up once, for all lists.
    pub(super) async fn select_groups(&self, lists: &[String]) -> Result<Vec<Vec<Party>>> {
        let has_roles =
            lists.iter().flat_map(|list| words(list)).any(|word| ["leader", "follower", "followers"].contains(&word));
        let leader = if has_roles { Some(self.leader().await?) } else { None };
        let state = self.state();
        let all = state.ids();
        let followers: Vec<u64> = all.iter().copied().filter(|id| Some(*id) != leader).collect();
        let follows = |id: &u64| state.reaches_majority(*id);
        let resolve = |word: &str| {
            if let Some(pid) = word.strip_prefix("pid:") {
                return Ok(vec![process(pid)?]);
            }
            let ids = match word {
                "clients" => return Ok(vec![Party::Clients]),
                "all" => all.clone(),
                "leader" => Vec::from_iter(leader),
                "followers" => followers.clone(),
                "follower" => Vec::from_iter(followers.iter().copied().find(follows)),
                _ => Vec::from_iter(word.parse().ok().filter(|id| all.contains(id))),
            };
            if ids.is_empty() && ["follower", "followers"].contains(&word) {
                return Err(Error::Invalid("the leader has no follower".into()));
            }
            if ids.is_empty() {
                let known = format_nodes(&all);
                return Err(Error::Invalid(format!(
                    "{word:?} names no node: the cluster has {known}. Write ids, leader, follower, followers or all"
                )));
            }
            Ok(parties_of(&ids))
        };
        let group = |list: &String| {
            let parties: Vec<_> = words(list).map(resolve).collect::<Result<_>>()?;
            Ok(BTreeSet::from_iter(parties.concat()).into_iter().collect())
        };
        lists.iter().map(group).collect()
    }
}

/// Errors: `Invalid` unless the process runs, and its connections can be found.
fn process(pid: &str) -> Result<Party> {
    let invalid = |problem: &dyn Display| Error::Invalid(format!("pid:{pid} names no process of yours: {problem}"));
    let pid = pid.parse().map_err(|error| invalid(&error))?;
    os::has_connection(pid, Ports::default()).map_err(|error| invalid(&error))?;
    Ok(Party::Process(pid))
}

fn words(list: &str) -> impl Iterator<Item = &str> {
    list.split(',').map(str::trim)
}

pub(super) fn parties_of(ids: &[u64]) -> Vec<Party> {
    ids.iter().copied().map(Party::Node).collect()
}

pub(super) fn ids_of(parties: &[Party]) -> Vec<u64> {
    parties.iter().filter_map(|party| if let Party::Node(id) = party { Some(*id) } else { None }).collect()
}

/// Formats ids as `node 2` or `nodes 1, 3`.
pub(super) fn format_nodes(ids: &[u64]) -> String {
    let list: Vec<_> = ids.iter().map(u64::to_string).collect();
    format!("{} {}", if ids.len() == 1 { "node" } else { "nodes" }, list.join(", "))
}

pub(super) fn format_parties(parties: &[Party]) -> String {
    let ids = ids_of(parties);
    let clients = parties.iter().filter_map(|party| match party {
        Party::Node(_) => None,
        Party::Clients => Some("the clients".into()),
        Party::Process(pid) => Some(format!("process {pid}")),
    });
    let names: Vec<String> = (!ids.is_empty()).then(|| format_nodes(&ids)).into_iter().chain(clients).collect();
    names.join(" and ")
}
