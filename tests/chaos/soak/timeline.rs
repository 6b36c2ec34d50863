//! Samples memory, disk usage and write pauses during a soak, and shows their peaks as a table and a plot.

#[path = "../../../benches/compare/src/chart.rs"]
#[allow(dead_code, reason = "only the benchmarks have logarithmic axes")]
mod chart;

use std::{
    cell::{Cell, RefCell},
    fmt::Write as _,
    path::PathBuf,
    time::{Duration, Instant},
};

use self::chart::{Line, Scale};
use super::{DISK_MIB, MEMORY_MIB, load::MixedLoad};
use crate::chaos::{cluster::Cluster, memory_group::MemoryGroup};

/// The time between samples. It is short, since a peak of memory may last less than a second.
const INTERVAL: Duration = Duration::from_millis(100);
/// How many points a line of the plot has. Each is the peak of its samples.
const POINTS: usize = 180;
const NODES: [&str; 3] = ["node 1", "node 2", "node 3"];

pub struct Timeline<'a> {
    groups: &'a [MemoryGroup],
    volumes: Vec<PathBuf>,
    episode: Cell<&'static str>,
    samples: RefCell<Vec<Sample>>,
}

struct Sample {
    episode: &'static str,
    minute: f64,
    written_mib: f64,
    pause_s: f64,
    memory_mib: Vec<f64>,
    disk_mib: Vec<f64>,
}

impl<'a> Timeline<'a> {
    pub fn new(cluster: &Cluster, groups: &'a [MemoryGroup]) -> Self {
        let volumes = cluster.nodes.iter().map(|node| node.volume.as_ref().unwrap().path().to_owned()).collect();
        Self { groups, volumes, episode: Cell::new("none; the data is loaded"), samples: RefCell::default() }
    }

    /// Begins a row of the table.
    pub fn begin(&self, episode: &'static str) {
        self.episode.set(episode);
    }

    /// Takes samples until a node runs out of memory, and returns that violation.
    pub async fn record(&self, load: &MixedLoad) -> String {
        let mib = |bytes: u64| bytes as f64 / f64::from(1 << 20);
        let began = Instant::now();
        loop {
            let disks = self.volumes.iter().map(|volume| rustix::fs::statvfs(volume).unwrap());
            self.samples.borrow_mut().push(Sample {
                episode: self.episode.get(),
                minute: began.elapsed().as_secs_f64() / 60.0,
                written_mib: mib(load.written_bytes()),
                pause_s: load.write_pause().as_secs_f64(),
                memory_mib: self.groups.iter().map(|group| mib(group.anonymous_bytes())).collect(),
                disk_mib: disks.map(|disk| mib((disk.f_blocks - disk.f_bfree) * disk.f_frsize)).collect(),
            });
            if let Some(node) = self.groups.iter().position(|group| group.oom_kills() > 0) {
                return format!("{}: the kernel killed {} for lack of memory", self.episode.get(), NODES[node]);
            }
            tokio::time::sleep(INTERVAL).await;
        }
    }

    pub fn table(&self) -> String {
        let mut table = String::from(
            "| from minute | fault | written, MiB | longest write pause, s | peak memory, MiB | peak disk, MiB |\n\
             |---:|---|---:|---:|---:|---:|\n",
        );
        for samples in self.samples.borrow().chunk_by(|one, next| one.episode == next.episode) {
            let Sample { episode, minute, written_mib: before_mib, .. } = samples[0];
            let written = peak(samples.iter().map(|sample| sample.written_mib - before_mib));
            let pause = peak(samples.iter().map(|sample| sample.pause_s));
            let memory = peak(samples.iter().flat_map(|sample| &sample.memory_mib).copied());
            let disk = peak(samples.iter().flat_map(|sample| &sample.disk_mib).copied());
            let _ =
                writeln!(table, "| {minute:.0} | {episode} | {written:.0} | {pause:.1} | {memory:.0} | {disk:.0} |");
        }
        table
    }

    pub fn plot(&self) -> String {
        let per_node = |values: fn(&Sample) -> &[f64]| {
            (0..).zip(NODES).map(|(node, name)| self.line(name, |sample| values(sample)[node])).collect()
        };
        let panels = [
            ("memory, MiB", per_node(|sample| &sample.memory_mib)),
            ("disk, MiB", per_node(|sample| &sample.disk_mib)),
            ("write pause, s", vec![self.line("client", |sample| sample.pause_s)]),
        ];
        let title = format!("Lasting faults, with {MEMORY_MIB} MiB of memory and {DISK_MIB} MiB of disk per node");
        chart::draw(&title, Scale::Even, &panels, "minutes")
    }

    fn line(&self, name: &'static str, value: impl Fn(&Sample) -> f64) -> Line {
        let samples = self.samples.borrow();
        let point = |samples: &[Sample]| (samples[0].minute, peak(samples.iter().map(&value)));
        Line { name, points: samples.chunks(samples.len() / POINTS + 1).map(point).collect() }
    }
}

fn peak(values: impl Iterator<Item = f64>) -> f64 {
    values.fold(0.0, f64::max)
}
