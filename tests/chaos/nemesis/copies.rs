//! Copies of a node's directory, started while the original runs, as somebody might do to inspect them.
//!
//! Only the original may keep running: the copy must stop and say why. The copy is made and started in one step, and
//! only while the original responds. A copy that starts while its original is down would take its place, as
//! `docs/guides/recovery.md` explains.

use std::{fs, time::Duration};

use super::World;
use crate::chaos::cluster::within;

/// Time limit for the original to respond, and for the copy to stop.
const LIMIT: Duration = Duration::from_secs(20);

pub async fn inject(world: &mut World) -> String {
    let id = world.any();
    let node = world.cluster.node(id);
    if !node.serves() || !node.data.exists() {
        return format!("node {id} is down; it is not copied");
    }
    if world.leaving.contains(&id) || world.broken.contains(&id) || world.is_aside(id) {
        return format!("node {id} has other troubles; it is not copied");
    }
    world.cluster.kill(&[id]);
    let mut copy = world.cluster.copy_of(id);
    let node = world.cluster.node(id);
    node.start();
    let responds = within(LIMIT, async || node.status(false).await).await.is_some();
    if responds {
        copy.start();
        if copy.exit(LIMIT).await.is_none() {
            copy.kill();
            world.violations.push(format!("a copy of node {id} runs beside it"));
        } else if !copy.last_error().contains("is a copy: node") {
            world.violations.push(format!("a copy of node {id} stopped, but said: {}", copy.last_error()));
        }
    }
    fs::remove_dir_all(&copy.data).unwrap();
    format!("node {id} is copied{}", if responds { ", the copy refused" } else { ", the copy is not started" })
}
