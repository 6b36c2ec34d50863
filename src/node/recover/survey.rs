//! Compares the data directories of a cluster's nodes, to find what survived.
//!
//! Logs are opened over a disk that ignores writes, so this runs the real recovery code and changes nothing.
//!
//! The survivor to recover from is the one whose last entry has the highest (term, index): its log has every committed
//! entry that any survivor has. Raft chooses its leaders by the same rule.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
};

use meshstore_api::{error::Fault, model::Position};
use meshstore_core::integrity::Accounts;
use meshstore_platform::Environment;
use meshstore_raft::{
    log::{Log, offline},
    network::identity::hex,
    types::{NodeId, StoredMembers, StoredMembershipAt, StoredVote},
};
use meshstore_store::{Archive, codec};

use crate::{LOG_DIR, STORAGE_DIR, check_keys, identity::LockedDirectory, lifecycle::repair, monitor::divergence};

/// One data directory, as it was found.
#[derive(Clone, Debug, Default)]
pub struct Survivor {
    /// The path of the directory.
    pub path: PathBuf,
    /// The node that it belongs to.
    pub node: NodeId,
    /// Its cluster, if it belongs to one.
    pub cluster: Option<u128>,
    /// Its last vote.
    pub vote: Option<StoredVote>,
    /// Its last entry.
    pub last: Option<Position>,
    /// The last entry that it knows to be committed.
    pub committed: Option<Position>,
    /// The last entry that is flushed to its storage files.
    pub flushed: Option<Position>,
    /// The revision of its files.
    pub revision: u64,
    /// The members, as it knows them.
    pub members: StoredMembers,
    /// Why it cannot be used.
    pub damage: Option<String>,
}

/// The surviving data directories, and which one to recover from.
#[derive(Clone, Debug)]
pub struct Survey {
    /// The directories, in the order in which they were named.
    pub survivors: Vec<Survivor>,
    /// The index of the one to recover from; `None` if none can be used.
    pub chosen: Option<usize>,
    /// Voters of the cluster that are not among the survivors, or cannot be used.
    pub absent: Vec<NodeId>,
    /// Whether the usable survivors are a quorum, so that nothing is lost and no recovery is needed.
    pub quorum: bool,
    /// The last entry that any survivor knows to be committed.
    pub committed: Option<Position>,
}

/// Examines these directories, which are locked meanwhile. Reads everything in them.
///
/// Errors: a path is not a data directory, is in use, or is encrypted with a missing key; the directories belong to
/// different clusters; two are copies of the same directory.
pub fn survey(environment: &Environment, paths: &[PathBuf]) -> Result<Survey, Fault> {
    let mut survivors = Vec::<Survivor>::new();
    let mut paths_by_directory = BTreeMap::new();
    let mut locked = Vec::new();
    for path in paths {
        let locked_directory = LockedDirectory::hold(environment, path)?;
        check_keys(&*environment.disk, path)?;
        let survivor = examine(environment, &locked_directory);
        if let Some((_, directory, _)) = locked_directory.identity()
            && let Some(copy) = paths_by_directory.insert(directory, path)
        {
            let path = path.display();
            return Err(Fault::new(format!("{path} and {} are copies of one data directory", copy.display())));
        }
        if let Some(other) = survivors.iter().find(|other| other.cluster.is_some() && other.cluster != survivor.cluster)
            && let Some(cluster) = survivor.cluster
            && let Some(known) = other.cluster
        {
            let path = path.display();
            let other = other.path.display();
            let text = format!("{path} belongs to cluster {}, {other} to cluster {}", hex(cluster), hex(known));
            return Err(Fault::new(text));
        }
        survivors.push(survivor);
        locked.push(locked_directory);
    }
    Ok(choose(survivors))
}

/// Chooses the survivor to recover from.
fn choose(survivors: Vec<Survivor>) -> Survey {
    let usable = |survivor: &&Survivor| survivor.damage.is_none() && survivor.last.is_some();
    let best = survivors.iter().enumerate().filter(|(_, survivor)| usable(survivor));
    let best = best.max_by_key(|(_, survivor)| (survivor.last, survivor.flushed, Reverse(survivor.node)));
    let chosen = best.map(|(index, _)| index);
    let configs = best.map(|(_, survivor)| survivor.members.configs.clone()).unwrap_or_default();
    let usable_nodes: BTreeSet<NodeId> = survivors.iter().filter(usable).map(|survivor| survivor.node).collect();
    let voters: BTreeSet<NodeId> = configs.iter().flatten().copied().collect();
    let quorum = !configs.is_empty()
        && configs.iter().all(|config| config.intersection(&usable_nodes).count() > config.len() / 2);
    let committed = survivors.iter().filter_map(|survivor| survivor.committed).max();
    Survey { absent: voters.difference(&usable_nodes).copied().collect(), chosen, quorum, committed, survivors }
}

/// Examines a directory that is locked. Anything unreadable is recorded as damage.
pub(super) fn examine(environment: &Environment, locked: &LockedDirectory) -> Survivor {
    let mut survivor = Survivor { path: locked.path().to_owned(), ..Survivor::default() };
    if let Some((node, _, cluster)) = locked.identity() {
        survivor.node = node;
        survivor.cluster = cluster;
    }
    let found = match &locked.damage {
        Some(fault) => Err(fault.clone()),
        None if locked.identity().is_none() => Err(Fault::damage("its IDENTITY is missing")),
        None => read(environment, locked.path(), &mut survivor),
    };
    survivor.damage = found.err().map(|fault| fault.to_string());
    survivor
}

fn read(environment: &Environment, path: &Path, survivor: &mut Survivor) -> Result<(), Fault> {
    let log = offline::open_read_only(environment, &path.join(LOG_DIR))?;
    survivor.vote = log.vote();
    survivor.last = log.last();
    survivor.committed = log.committed();
    let archive = Archive::open(&environment.disk, &path.join(STORAGE_DIR))?;
    let flushed_index = match &archive {
        Some(archive) => {
            let checkpoint = archive.checkpoint();
            survivor.flushed = Some(checkpoint.position);
            survivor.revision = checkpoint.revision;
            survivor.committed = survivor.committed.max(survivor.flushed);
            if Some(archive.cluster()) != survivor.cluster {
                let text = format!("its files belong to cluster {}", hex(archive.cluster()));
                return Err(Fault::damage(text));
            }
            archive.verify(&Accounts)?;
            let members: StoredMembershipAt = codec::decode_payload(&checkpoint.membership)
                .map_err(|error| Fault::damage(format!("the members in its files cannot be read: {error}")))?;
            survivor.members = members.membership;
            checkpoint.position.index
        }
        None => 0,
    };
    if repair::has_gap(&log, archive.as_ref().map(Archive::checkpoint)) {
        return Err(repair::lost_state_fault(&log, &path.join(STORAGE_DIR)));
    }
    // A diverged replica is unusable even if its files are undamaged.
    if let Some(diverged) = divergence::read_mark(environment.disk.as_ref(), &path.join(STORAGE_DIR))? {
        return Err(
            diverged.with_advice(format_args!("if nothing else is left, remove the file {} there", divergence::MARK))
        );
    }
    // After an installed snapshot the files may be ahead of the log.
    survivor.last = survivor.last.max(survivor.flushed);
    if let Some(members) = members_after(&log, flushed_index)? {
        survivor.members = members;
    }
    Ok(())
}

fn members_after(log: &Log, flushed_index: u64) -> Result<Option<StoredMembers>, Fault> {
    offline::members(log, if flushed_index == 0 { 0 } else { flushed_index + 1 })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;

    fn survivor(node: NodeId, term: u64, index: u64) -> Survivor {
        let members = StoredMembers { configs: vec![BTreeSet::from([1, 2, 3])], members: BTreeMap::new() };
        let last = Some(Position { term, index });
        Survivor { node, last, members, ..Survivor::default() }
    }

    #[test]
    fn the_highest_last_entry_decides_and_not_the_longest_log() {
        let survey = choose(vec![survivor(1, 4, 120), survivor(2, 5, 100)]);
        assert_eq!((survey.chosen, survey.absent, survey.quorum), (Some(1), vec![3], true));
        let survey = choose(vec![survivor(3, 4, 120)]);
        assert_eq!((survey.chosen, survey.absent, survey.quorum), (Some(0), vec![1, 2], false));
        // Ties go to the survivor that has flushed more, then to the lowest id.
        let further = Survivor { flushed: Some(Position { term: 4, index: 7 }), ..survivor(2, 4, 9) };
        assert_eq!(choose(vec![survivor(1, 4, 9), further]).chosen, Some(1));
        assert_eq!(choose(vec![survivor(3, 4, 9), survivor(2, 4, 9)]).chosen, Some(1));
    }

    #[test]
    fn a_damaged_survivor_counts_as_absent() {
        let damaged = Survivor { damage: Some("torn".into()), ..survivor(2, 9, 999) };
        let survey = choose(vec![survivor(1, 4, 9), damaged.clone()]);
        assert_eq!((survey.chosen, survey.absent, survey.quorum), (Some(0), vec![2, 3], false));
        assert_eq!(choose(vec![damaged]).chosen, None);
        assert_eq!(choose(vec![]).chosen, None);
    }
}
