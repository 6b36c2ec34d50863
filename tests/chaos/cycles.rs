//! Many short crash cycles: a cluster under load is killed, loses power, or has its files damaged. After it restarts,
//! it must have every acknowledged write.

use std::{fs, path::Path, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{
    cluster::{Cluster, Settings, copy, fresh, within},
    damage::{KINDS, damage, names_the_damage},
    volume::FileSystem,
    writers::{Ledger, WriteOutcome, Writers, check, check_all, count},
};

/// The results of many cycles.
#[derive(Debug, Default)]
pub struct Totals {
    pub cycles: u64,
    pub acknowledged: usize,
    pub unknown: usize,
    /// Violations.
    pub wrong: Vec<String>,
    /// Other events, counted by name.
    pub notes: std::collections::BTreeMap<String, u64>,
}

impl Totals {
    fn add(&mut self, ledger: &Ledger) {
        self.acknowledged += count(ledger, &WriteOutcome::Acknowledged);
        self.unknown += count(ledger, &WriteOutcome::Unknown);
    }

    fn note(&mut self, description: impl Into<String>) {
        *self.notes.entry(description.into()).or_default() += 1;
    }

    pub fn line(&self) -> String {
        let notes: Vec<String> =
            self.notes.iter().map(|(description, count)| format!("{count} {description}")).collect();
        format!(
            "{} cycles ({}), {} acknowledged writes, {} of unknown outcome: {} wrong",
            self.cycles,
            notes.join(", "),
            self.acknowledged,
            self.unknown,
            self.wrong.len()
        )
    }

    pub fn join(mut self, other: Self) -> Self {
        self.cycles += other.cycles;
        self.acknowledged += other.acknowledged;
        self.unknown += other.unknown;
        self.wrong.extend(other.wrong);
        for (description, count) in other.notes {
            *self.notes.entry(description).or_default() += count;
        }
        self
    }
}

/// Prints the progress from time to time.
fn progress(description: &str, cycle: u64, total: u64, totals: &Totals) {
    if (cycle + 1).is_multiple_of(10) || cycle + 1 == total {
        eprintln!("{description}: {} of {total}, {} wrong", cycle + 1, totals.wrong.len());
    }
}

/// In each cycle, sends SIGKILL to one node, the leader, a majority, or all three nodes.
pub async fn kills(cycles: u64, seed: u64, out: &Path) -> Totals {
    let mut rng = StdRng::seed_from_u64(seed);
    let logs = fresh(out.join("kills"));
    let mut cluster = Cluster::start(&Settings::plain(3), &logs).await;
    let strike = async |cluster: &mut Cluster, rng: &mut StdRng| {
        let leader = cluster.leader().await.unwrap_or(1);
        let all = cluster.ids();
        let (ids, description) = match rng.random_range(0..4) {
            0 => (vec![all[rng.random_range(0..3)]], "of one node"),
            1 => (vec![leader], "of the leader"),
            2 => (vec![leader, leader % 3 + 1], "of a majority"),
            _ => (all, "of all nodes"),
        };
        cluster.kill(&ids);
        Ok(description.to_owned())
    };
    run_cycles(&mut cluster, "kills", cycles, &mut rng, strike).await
}

/// Cuts the power of all nodes in each cycle. Uses three nodes if `all` is set, and otherwise a single node, which has
/// no peer to restore what it lost.
pub async fn power_cuts(cycles: u64, all: bool, seed: u64, out: &Path) -> Totals {
    let mut totals = Totals::default();
    let of_ext4 = cycles.div_ceil(2);
    for (kind, cycles) in [(FileSystem::Ext4, of_ext4), (FileSystem::Xfs, cycles - of_ext4)] {
        if cycles == 0 {
            continue;
        }
        let mut rng = StdRng::seed_from_u64(seed);
        let settings = Settings { volumes: Some(kind), ..Settings::plain(if all { 3 } else { 1 }) };
        let logs = fresh(out.join(format!("powercuts-{kind:?}")));
        let mut cluster = Cluster::start(&settings, &logs).await;
        let strike = async |cluster: &mut Cluster, rng: &mut StdRng| {
            // Varies how long the kernel has to write pages back by itself: in a short cycle, only synced data
            // survives.
            tokio::time::sleep(Duration::from_millis(rng.random_range(0..400))).await;
            let frozen = rng.random_bool(0.5);
            let ids = cluster.ids();
            cluster.cut_power(&ids, frozen)?;
            Ok(format!("on {kind:?}{}", if frozen { ", frozen" } else { "" }))
        };
        let name = if all { "power cuts of all" } else { "power cuts of one" };
        totals = totals.join(run_cycles(&mut cluster, name, cycles, &mut rng, strike).await);
    }
    totals
}

/// Runs a cluster through many cycles, each ended by `strike`, and checks its data after each.
async fn run_cycles(
    cluster: &mut Cluster,
    name: &str,
    cycles: u64,
    rng: &mut StdRng,
    mut strike: impl AsyncFnMut(&mut Cluster, &mut StdRng) -> Result<String, String>,
) -> Totals {
    let mut totals = Totals::default();
    let mut writers = Writers::start(cluster, 0);
    let client = cluster.client(Duration::from_secs(40));
    for cycle in 0..cycles {
        writers.turn(cycle);
        let result = async {
            writers.more(rng.random_range(20..200)).await?;
            let description = strike(cluster, rng).await?;
            totals.note(description);
            cluster.start_all().await?;
            writers.more(10).await?;
            // Copy the ledger before reading: writes acknowledged later need not be in the result.
            let ledger = writers.ledger();
            check(&client, &ledger, cycle).await.map_err(|error| format!("nothing can be read: {error}"))
        };
        match result.await {
            Ok(wrong) => totals.wrong.extend(wrong),
            Err(error) => totals.wrong.push(format!("cycle {cycle}: {error}")),
        }
        totals.cycles += 1;
        progress(name, cycle, cycles, &totals);
        if totals.wrong.len() > 100 {
            break;
        }
    }
    let ledger = writers.finish().await;
    totals.wrong.extend(check_all(cluster, &ledger).await);
    totals.wrong.extend(cluster.complaints());
    totals.add(&ledger);
    totals
}

/// Damages files of a single node: it must refuse to start and report the damage, or still have all its data.
pub async fn damages(cycles: u64, seed: u64, out: &Path) -> Totals {
    let mut rng = StdRng::seed_from_u64(seed);
    let logs = fresh(out.join("damage"));
    let mut cluster = Cluster::start(&Settings::plain(1), &logs).await;
    let mut totals = Totals::default();
    let mut ledger = Ledger::new();
    for cycle in 0..cycles {
        if let Err(error) = damage_once(&mut cluster, cycle, &mut ledger, &mut totals, &mut rng).await {
            totals.wrong.push(format!("cycle {cycle}: {error}"));
            break;
        }
        totals.cycles += 1;
        progress("damages", cycle, cycles, &totals);
    }
    totals.wrong.extend(check_all(&cluster, &ledger).await);
    totals.wrong.extend(cluster.complaints());
    totals.add(&ledger);
    totals
}

async fn damage_once(
    cluster: &mut Cluster,
    cycle: u64,
    ledger: &mut Ledger,
    totals: &mut Totals,
    rng: &mut StdRng,
) -> Result<(), String> {
    let mut writers = Writers::start(cluster, cycle);
    writers.more(rng.random_range(20..300)).await?;
    ledger.extend(writers.finish().await);
    // Gives the log time to write the marker that follows its last batch. Flushes may happen meanwhile.
    tokio::time::sleep(Duration::from_millis(rng.random_range(200..1_500))).await;
    let ordered = rng.random_bool(0.5);
    match ordered {
        true => cluster.nodes[0].terminate().await?,
        false => cluster.kill(&[1]),
    }
    let data = cluster.nodes[0].data.clone();
    let whole = data.with_extension("whole");
    let _ = fs::remove_dir_all(&whole);
    copy(&data, &whole);
    let kind = KINDS[rng.random_range(0..KINDS.len())];
    let done = damage(&data, kind, rng);
    let message = start_damaged(cluster).await?;
    let wrong = match &message {
        Some(message) if names_the_damage(message) => {
            totals.note(format!("{kind:?} refused"));
            None
        }
        Some(message) => Some(format!("it stopped, and said: {message}")),
        None => {
            totals.note(format!("{kind:?} harmless or repaired"));
            check_all(cluster, ledger).await.into_iter().next().map(|first| format!("SILENT: {first}"))
        }
    };
    if let Some(wrong) = &wrong {
        let stopped = if ordered { "in order" } else { "by a kill" };
        totals.wrong.push(format!("cycle {cycle}, stopped {stopped}, {done}: {wrong}"));
    }
    if message.is_some() || wrong.is_some() {
        cluster.kill(&[1]);
        fs::remove_dir_all(&data).map_err(|error| error.to_string())?;
        fs::rename(&whole, &data).map_err(|error| error.to_string())?;
        cluster.start_all().await?;
    }
    Ok(())
}

/// Starts the damaged node. Returns its last message if it refuses to start, `None` if it serves.
async fn start_damaged(cluster: &mut Cluster) -> Result<Option<String>, String> {
    let node = &mut cluster.nodes[0];
    node.start();
    let ended = within(super::cluster::LIMIT, async || match node.has_ended() {
        true => Some(true),
        false => node.is_verified().await.then_some(false),
    });
    match ended.await {
        Some(true) => Ok(Some(cluster.nodes[0].last_error())),
        Some(false) => Ok(None),
        None => Err("it neither serves nor ends".into()),
    }
}

/// A control experiment: how many acknowledged writes a node loses in a power cut if syncs do nothing. It proves that the other
/// tests would notice a loss.
pub async fn control(out: &Path) -> usize {
    let settings = Settings { volumes: Some(FileSystem::Ext4), ..Settings::plain(1) };
    let logs = fresh(out.join("control"));
    let mut cluster = Cluster::start(&settings, &logs).await;
    let mut writers = Writers::start(&cluster, 0);
    writers.more(100).await.unwrap();
    cluster.nodes[0].inject("fsync,fdatasync", "retval=0");
    // It takes a moment until strace has attached to every thread.
    tokio::time::sleep(Duration::from_millis(500)).await;
    writers.turn(1);
    writers.more(300).await.unwrap();
    let ledger = writers.ledger();
    drop(writers);
    cluster.cut_power(&[1], true).unwrap();
    if start_damaged(&mut cluster).await.is_ok_and(|message| message.is_some()) {
        // The node noticed the loss itself and refused to start.
        return count(&ledger, &WriteOutcome::Acknowledged);
    }
    let client = cluster.client(Duration::from_secs(20));
    check(&client, &ledger, 1).await.unwrap().iter().filter(|wrong| wrong.starts_with("LOST")).count()
}
