//! Disks that lose data, fail, lie, fill up, or return corrupted bytes.
//!
//! A node whose disk fails stops with the reason, and is restarted once the disk works again. A node whose disk is full keeps
//! running. A node whose files were damaged either refuses to start and names the file, or starts and then holds the same data as
//! the others.

use std::{fs, path::Path, time::Duration};

use rand::RngExt;

use super::{Nemesis, World};
use crate::chaos::{
    cluster::{copy, within},
    damage::{
        Kind, {self},
    },
    tools::must,
};

pub async fn inject(nemesis: Nemesis, world: &mut World) -> String {
    let id = world.any();
    if world.leaving.contains(&id) {
        return format!("node {id} is about to go; its disk is spared");
    }
    match nemesis {
        Nemesis::PowerCutOne => cut(world, &[id]),
        Nemesis::PowerCutAll => {
            let ids = world.cluster.ids();
            cut(world, &ids)
        }
        Nemesis::FailingSync => {
            let from = world.rng.random_range(1..5);
            trace(world, id, &format!("error=EIO:when={from}+"), true);
            world.broken.insert(id);
            format!("syncs of node {id} fail")
        }
        Nemesis::LyingSync => {
            trace(world, id, "retval=0", false);
            tokio::time::sleep(Duration::from_millis(500)).await;
            // A kill loses nothing, since the kernel still has the data that the node believes to be synced.
            world.cluster.kill(&[id]);
            // Syncs the data for real. Otherwise a later power cut would lose what the node acknowledged, through no
            // fault of the node.
            must("sync", &["-f", world.cluster.node(id).data.to_str().unwrap()]);
            format!("syncs of node {id} do nothing, kill")
        }
        Nemesis::DiskFull => {
            let leave_kib = [0, 16, 512][world.rng.random_range(0..3)];
            let node = world.cluster.node(id);
            match node.volume.as_ref().map(|volume| volume.fill(leave_kib)) {
                Some(Ok(())) => format!("disk of node {id} full, but for {leave_kib} KiB"),
                failed => format!("disk of node {id} could not be filled: {failed:?}"),
            }
        }
        Nemesis::ReadOnly => {
            world.broken.insert(id);
            let node = world.cluster.node(id);
            node.may_end = true;
            match node.volume.as_ref().map(crate::chaos::volume::Volume::turn_read_only) {
                Some(Ok(())) => format!("disk of node {id} takes no writes"),
                failed => format!("disk of node {id} could not be made read-only: {failed:?}"),
            }
        }
        Nemesis::FlippedBit | Nemesis::Truncated | Nemesis::Wiped if world.is_aside(id) => {
            format!("the files of node {id} are damaged already")
        }
        Nemesis::FlippedBit | Nemesis::Truncated | Nemesis::Wiped if world.broken.contains(&id) => {
            format!("the disk of node {id} is broken already")
        }
        Nemesis::FlippedBit => damaged(world, id, Kind::Flip).await,
        Nemesis::Truncated => damaged(world, id, Kind::Truncate).await,
        Nemesis::Wiped => wiped(world, id).await,
        _ => unreachable!("{nemesis:?} is of another family"),
    }
}

fn cut(world: &mut World, ids: &[u64]) -> String {
    let frozen = world.rng.random_bool(0.5);
    match world.cluster.cut_power(ids, frozen) {
        Ok(()) => format!("power cut of {}", super::processes::names(ids)),
        Err(error) => format!("no power cut: {error}"),
    }
}

fn trace(world: &mut World, id: u64, description: &str, may_end: bool) {
    let node = world.cluster.node(id);
    node.may_end = may_end;
    node.inject("fsync,fdatasync", description);
}

/// Whether a stopped node has a directory. A new node may not have created it yet.
fn has_files(world: &mut World, id: u64) -> bool {
    world.cluster.node(id).data.exists()
}

/// Moves the directory of a stopped node aside; `heal` puts it back.
fn set_aside(world: &mut World, id: u64, keep_copy: bool) {
    let data = world.cluster.node(id).data.clone();
    let aside = data.with_extension("aside");
    fs::rename(&data, &aside).unwrap();
    if keep_copy {
        copy(&aside, &data);
    }
    settle(&data);
    world.aside.push((id, aside, data));
}

/// Syncs the changes that the test itself made: a later power cut may only lose what the node did not sync.
fn settle(data: &Path) {
    let home = data.parent().unwrap();
    rustix::fs::syncfs(fs::File::open(home).unwrap()).unwrap();
}

async fn damaged(world: &mut World, id: u64, kind: Kind) -> String {
    world.cluster.kill(&[id]);
    // After a kill, a truncated log can look like one whose last entries were never written. So at most one node may lack the end
    // of its log, and all others must be complete first.
    if !others_are_caught_up(world, id).await {
        return format!("kill node {id}; its files are spared, since others lack something");
    }
    if !has_files(world, id) {
        return format!("kill node {id} before it has files");
    }
    set_aside(world, id, true);
    let data = world.cluster.node(id).data.clone();
    let done = damage::damage(&data, kind, &mut world.rng);
    match start_damaged(world, id).await {
        Some(message) if damage::names_the_damage(&message) => format!("{done} of node {id}: refused"),
        Some(message) => {
            world.violations.push(format!("{done} of node {id}: it stopped without saying what is wrong: {message}"));
            format!("{done} of node {id}: stopped")
        }
        None => {
            // The node runs on the damaged copy, so the copy is complete enough and the original is not needed.
            world.aside.retain(|(node_id, aside, _)| *node_id != id || fs::remove_dir_all(aside).is_err());
            format!("{done} of node {id}: it starts")
        }
    }
}

/// Waits until all other nodes have applied everything that their leader has.
async fn others_are_caught_up(world: &World, id: u64) -> bool {
    let others: Vec<_> = world.cluster.nodes.iter().filter(|node| node.id != id).collect();
    if others.iter().any(|node| !node.serves()) {
        return false;
    }
    let mut wanted = None;
    let whole = within(Duration::from_secs(8), async || {
        let mut statuses = Vec::new();
        for node in &others {
            statuses.push(node.status(false).await?);
        }
        let leader = statuses.iter().filter(|status| status.role == "leader").max_by_key(|status| status.term)?;
        let (term, index) = *wanted.get_or_insert((leader.term, leader.last_log_index));
        let all = statuses.iter().all(|status| status.term == term && status.applied_index >= index);
        if leader.term != term {
            wanted = None;
        }
        all.then_some(())
    });
    whole.await.is_some()
}

/// Starts a node that may refuse to start. Returns its last message if it refuses, `None` if it runs.
async fn start_damaged(world: &mut World, id: u64) -> Option<String> {
    let node = world.cluster.node(id);
    node.start();
    node.may_end = true;
    let ended = within(Duration::from_secs(20), async || match node.has_ended() {
        true => Some(true),
        false => node.is_verified().await.then_some(false),
    })
    .await;
    (ended == Some(true)).then(|| world.cluster.node(id).last_error())
}

async fn wiped(world: &mut World, id: u64) -> String {
    world.cluster.kill(&[id]);
    if !has_files(world, id) {
        return format!("kill node {id} before it has files");
    }
    set_aside(world, id, false);
    // A founding member contacts the nodes in its configuration. If one of them was replaced, a different node responds
    // at that address.
    let is_explained =
        |message: &str| message.contains("was wiped or replaced") || message.contains("correct the addresses in");
    match start_damaged(world, id).await {
        Some(message) if is_explained(&message) => {}
        Some(message) => world.violations.push(format!("wiped node {id} stopped, but said: {message}")),
        None => {
            // Without a quorum, the node cannot learn that it was wiped; with one, it must not serve under its old id.
            let alone = world.cluster.nodes.iter().filter(|node| node.id != id && node.serves()).count();
            if alone > world.cluster.nodes.len() / 2 && world.cluster.node(id).is_ready().await {
                world.violations.push(format!("wiped node {id} serves under its old id"));
            }
        }
    }
    format!("node {id} wiped")
}

pub async fn heal(world: &mut World) {
    for node in &mut world.cluster.nodes {
        if let Some(volume) = &node.volume {
            volume.relieve();
        }
    }
    for id in std::mem::take(&mut world.broken) {
        let node = world.cluster.node(id);
        // After an I/O error, only reopening a file shows what is on the disk. So the node must exit before the
        // remount.
        if node.runs() && node.exit(Duration::from_millis(1_500)).await.is_none() {
            node.kill();
        }
        if let Some(volume) = &mut node.volume {
            volume.remount();
        }
    }
    // Comes last, since it needs disks that accept writes.
    for (id, aside, data) in std::mem::take(&mut world.aside) {
        world.cluster.kill(&[id]);
        put_back(&aside, &data);
    }
}

fn put_back(aside: &Path, data: &Path) {
    if data.exists() {
        fs::remove_dir_all(data).unwrap();
    }
    fs::rename(aside, data).unwrap();
    settle(data);
}
