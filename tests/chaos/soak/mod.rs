//! A long run on small machines: three nodes with default settings, each with 256 MiB of memory and a disk of 2 GiB.
//!
//! A mixed [`load`] runs throughout, and each kind of permanent fault gets an equal share of the time, in which the
//! liveness phase is repeated. The kernel enforces both limits, so memory or files that keep growing end in a killed
//! node or a refused write.

mod load;
mod timeline;

use std::{
    fs,
    path::Path,
    time::{Duration, Instant},
};

use meshstore_check::liveness::{AgeLimits, Load};
use meshstore_test_support::lasting::{Lasting, Scenario};
use rand::{SeedableRng, rngs::StdRng};

use self::{load::MixedLoad, timeline::Timeline};
use super::{
    cluster::{Cluster, LIMIT, Settings, fresh, within},
    liveness,
    memory_group::MemoryGroup,
    nemesis::World,
    volume::FileSystem,
};

const MEMORY_MIB: u64 = 256;
const DISK_MIB: u64 = 2_048;
/// Large values and large deletions, on top of the mixed load.
const PHASE_LOAD: Load =
    Load { overwritten_bytes: 1 << 20, deleted_keys: 4_096, total_bytes: 3 << 20, bytes_per_second: 256 << 10 };
/// How long a healed node may take to catch up under load, which may need a snapshot.
const CATCH_UP_LIMIT: Duration = Duration::from_mins(5);

fn episodes() -> [(&'static str, Scenario); 10] {
    let follower = |fault| Scenario { minority: vec![fault], ..Scenario::default() };
    let leader = |fault| Scenario { hits_leader: true, ..follower(fault) };
    [
        ("the leader's clock is a year ahead", leader(Lasting::ClockAhead)),
        ("the leader's disk hangs", leader(Lasting::HungDisk)),
        ("a follower's disk is full", follower(Lasting::FullDisk)),
        ("all links carry 20 Mbit/s", Scenario { bits_per_second: Some(20_000_000), ..Scenario::default() }),
        ("the leader is down", leader(Lasting::Down)),
        ("the leader loses large packets", leader(Lasting::LargePacketsLost)),
        ("a follower's disk hangs", follower(Lasting::HungDisk)),
        ("the leader is isolated", leader(Lasting::Isolated)),
        ("a follower is paused", follower(Lasting::Unhealed)),
        ("none", Scenario::default()),
    ]
}

/// Writes a table and a plot to `out`, even if the run fails. Errors: the first violation.
pub async fn run(length: Duration, out: &Path) -> Result<(), String> {
    let directory = fresh(out.join("soak"));
    let groups: Vec<_> = (1..=3).map(|node| MemoryGroup::create(node, MEMORY_MIB)).collect();
    let settings = Settings {
        storage: "",
        raft: "",
        inner_faults: true,
        volumes: Some(FileSystem::Ext4),
        volume_mib: DISK_MIB,
        ..Settings::plain(3)
    };
    let mut cluster = Cluster::new(&settings, &directory);
    for (node, group) in cluster.nodes.iter_mut().zip(&groups) {
        node.enter = group.enter();
    }
    cluster.start_all().await?;
    cluster.ready_limit = CATCH_UP_LIMIT;
    let load = MixedLoad::new(cluster.client(LIMIT));
    let timeline = Timeline::new(&cluster, &groups);
    let mut world = World::new(cluster, StdRng::seed_from_u64(0), None);
    let work = async {
        load.fill().await.map_err(|error| format!("filling the cluster: {error}"))?;
        tokio::select! {
            Err(error) = load.run() => Err(format!("the mixed load: {error}")),
            outcome = run_episodes(&mut world, length, &timeline) => outcome,
        }
    };
    let outcome = tokio::select! {
        violation = timeline.record(&load) => Err(violation),
        outcome = work => outcome,
    };
    fs::write(directory.join("soak.svg"), timeline.plot()).unwrap();
    fs::write(directory.join("soak.md"), timeline.table()).unwrap();
    println!("{}\nthe plot and the logs are in {}", timeline.table(), directory.display());
    outcome?;
    load.verify().await.map_err(|error| format!("reading the data back: {error}"))?;
    world.cluster.settle().await?;
    world.cluster.complaints().pop().map_or(Ok(()), Err)
}

async fn run_episodes(world: &mut World, length: Duration, timeline: &Timeline<'_>) -> Result<(), String> {
    let ages = AgeLimits::prepare(&world.cluster.client(LIMIT)).await.map_err(|error| error.to_string())?;
    let episodes = episodes();
    let share = length / episodes.len() as u32;
    let began = Instant::now();
    for (number, (name, scenario)) in (1..).zip(episodes) {
        eprintln!("minute {}: {name}", began.elapsed().as_secs() / 60);
        timeline.begin(name);
        let outcome = run_episode(world, &scenario, &ages, began + share * number).await;
        outcome.map_err(|violation| format!("{name}: {violation}"))?;
    }
    Ok(())
}

async fn run_episode(world: &mut World, scenario: &Scenario, ages: &AgeLimits, end: Instant) -> Result<(), String> {
    let leader = world.leader().await;
    let victims = scenario.victims(&world.cluster.ids(), leader);
    liveness::inject_scenario(world, scenario, &victims);
    let phase = liveness::phase(&world.cluster, scenario, &victims, PHASE_LOAD);
    loop {
        phase.run(ages, async || Vec::new()).await?;
        if Instant::now() > end {
            break;
        }
    }
    world.heal().await;
    let revision = phase.client.last_seen_revision();
    for node in &world.cluster.nodes {
        let caught_up = async || node.status(false).await.filter(|status| status.revision >= revision);
        within(CATCH_UP_LIMIT, caught_up).await.ok_or(format!("node {} has not caught up after healing", node.id))?;
    }
    world.violations.pop().map_or(Ok(()), Err)
}
