//! Compares running systems in short, shuffled turns. The speed of a machine changes from second to second by more than most
//! differences that matter, but it changes for all systems alike.
//!
//! Flushes, merges and heartbeats continue while another system has its turn. A system is charged the minimum time in
//! which the machine could do that work, and the system whose turn it was is credited the same.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use futures_util::future::try_join_all;
use hdrhistogram::Histogram;
use rand::{SeedableRng, rngs::StdRng, seq::SliceRandom};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use crate::{
    load::{Generator, Op, histogram},
    processes::{own_cpu, processors},
    systems::{Client, System},
};

/// Long compared with a request's latency, so that little of a turn is spent starting and finishing.
pub const TURN: Duration = Duration::from_millis(250);
/// Rounds that are not measured.
const WARM_UP_ROUNDS: u32 = 3;
/// The rounds are divided into this many batches, whose differences give the error of a ratio.
const BATCHES: usize = 8;
/// Student's t for a confidence of 95% with that many batches.
const T_95: f64 = 2.365;

/// How the results are measured.
pub const METHOD: &str = "The systems of a row run at the same time, and take turns of 250 ms in shuffled order. Each is charged \
    for its flushes, compactions and heartbeats, including those after the last turn. A ratio is of the totals, with a 95% \
    confidence interval from eight batches of rounds, which share the background work evenly. The p99 latency of many clients is \
    measured in further turns, in which all systems are offered the same load: half the rate of the slowest.";

/// What the clients do.
#[derive(Clone, Copy)]
pub struct Load {
    pub op: Op,
    pub clients: u32,
    pub keys: u64,
    pub value_bytes: usize,
    /// Different for each load on the same system; part of new keys.
    pub run: u64,
    /// Number of turns of each system.
    pub rounds: u32,
}

/// A system's work and resource usage over several rounds.
#[derive(Clone)]
pub struct Sample {
    calls: u64,
    /// The time of its turns, with the charges and credits for background work.
    seconds: f64,
    server_cpu: Duration,
    client_cpu: Duration,
    latency_us: Histogram<u64>,
}

impl Sample {
    fn new() -> Result<Self> {
        Ok(Self {
            calls: 0,
            seconds: 0.0,
            server_cpu: Duration::ZERO,
            client_cpu: Duration::ZERO,
            latency_us: histogram()?,
        })
    }

    fn add(&mut self, other: &Self) -> Result<()> {
        self.calls += other.calls;
        self.seconds += other.seconds;
        self.server_cpu += other.server_cpu;
        self.client_cpu += other.client_cpu;
        Ok(self.latency_us.add(&other.latency_us)?)
    }

    fn charge_background(&mut self, cpu: Duration) {
        self.server_cpu += cpu;
        self.seconds += least_seconds(cpu);
    }

    pub fn per_second(&self) -> f64 {
        self.calls as f64 / self.seconds
    }

    /// CPU time of all nodes per request.
    pub fn server_us(&self) -> f64 {
        self.server_cpu.as_secs_f64() * 1e6 / self.calls as f64
    }

    /// CPU time of the load generator per request.
    pub fn client_us(&self) -> f64 {
        self.client_cpu.as_secs_f64() * 1e6 / self.calls as f64
    }

    pub fn p99_ms(&self) -> f64 {
        self.latency_us.value_at_quantile(0.99) as f64 / 1_000.0
    }
}

fn least_seconds(cpu: Duration) -> f64 {
    cpu.as_secs_f64() / processors() as f64
}

/// The measurements of one system.
#[derive(Clone)]
pub struct Samples {
    pub total: Sample,
    batches: Vec<Sample>,
}

impl Samples {
    fn new() -> Result<Self> {
        Ok(Self { total: Sample::new()?, batches: vec![Sample::new()?; BATCHES] })
    }

    fn add(&mut self, round: u32, turn: &Sample) -> Result<()> {
        self.total.add(turn)?;
        self.batches[round as usize % BATCHES].add(turn)
    }

    /// Background work comes in bursts, and is caused equally by all turns, so its cost is spread over all batches.
    fn charge_background(&mut self, cpu: Duration) {
        self.total.charge_background(cpu);
        self.batches.iter_mut().for_each(|batch| batch.charge_background(cpu / BATCHES as u32));
    }

    /// Formats one metric for this system and for another that took turns with it, plus their ratio and its error.
    pub fn compare(&self, other: &Self, figure: fn(&Sample) -> f64, decimals: usize) -> String {
        let ratios: Vec<f64> = self.batches.iter().zip(&other.batches).map(|(a, b)| figure(a) / figure(b)).collect();
        let count = ratios.len() as f64;
        let mean = ratios.iter().sum::<f64>() / count;
        let variance = ratios.iter().map(|ratio| (ratio - mean).powi(2)).sum::<f64>() / (count - 1.0);
        let error = T_95 * (variance / count).sqrt();
        let own = figure(&self.total);
        let others = figure(&other.total);
        format!("{own:.decimals$} / {others:.decimals$} = **{:.2}** ± {error:.2}", own / others)
    }
}

/// The measurements of one system under a load.
pub struct Measured {
    /// Samples with each client sending its next request immediately.
    pub saturated: Samples,
    /// Samples at the same offered load as the other systems.
    pub paced: Samples,
}

/// A slight overestimate of the time that `systems` systems need for their turns.
pub fn duration(systems: usize, rounds: u32) -> Duration {
    (TURN * (WARM_UP_ROUNDS + whole_batches(rounds))).mul_f64(systems as f64 * 1.1)
}

fn whole_batches(rounds: u32) -> u32 {
    rounds.next_multiple_of(BATCHES as u32)
}

/// Measures running systems. Errors: a request has failed.
pub async fn measure(systems: &[&System], load: Load) -> Result<Vec<Measured>> {
    let mut contenders = Vec::new();
    for system in systems {
        contenders.push(Contender::connect(system, load).await?);
    }
    try_join_all(systems.iter().map(|system| system.settle_now())).await?;
    let mut saturated = take_turns(&mut contenders, load, None).await?;
    let leftover = try_join_all(systems.iter().map(|system| system.leftover_cpu())).await?;
    for (samples, cpu) in saturated.iter_mut().zip(leftover) {
        samples.charge_background(cpu);
    }

    // A single client never queues, so its latency does not depend on its rate.
    let paced = if load.clients == 1 {
        saturated.clone()
    } else {
        let slowest = saturated.iter().map(|samples| samples.total.per_second()).fold(f64::INFINITY, f64::min);
        let interval = Duration::from_secs_f64(2.0 * f64::from(load.clients) / slowest);
        take_turns(&mut contenders, load, Some(interval)).await?
    };
    Ok(saturated.into_iter().zip(paced).map(|(saturated, paced)| Measured { saturated, paced }).collect())
}

/// `interval` is the time between the requests of each client; with `None`, clients send requests back to back.
async fn take_turns(contenders: &mut [Contender<'_>], load: Load, interval: Option<Duration>) -> Result<Vec<Samples>> {
    let server_cpu = |contenders: &[Contender<'_>]| -> Result<Vec<Duration>> {
        contenders.iter().map(|contender| contender.system.cpu()).collect()
    };
    let mut rng = StdRng::seed_from_u64(load.run);
    let mut order: Vec<usize> = (0..contenders.len()).collect();
    let mut all = vec![Samples::new()?; contenders.len()];
    for round in 0..WARM_UP_ROUNDS + whole_batches(load.rounds) {
        order.shuffle(&mut rng);
        for &next in &order {
            let before = server_cpu(contenders)?;
            let mut turn = contenders[next].run(load.op, interval).await?;
            let Some(round) = round.checked_sub(WARM_UP_ROUNDS) else { continue };
            for (at, (after, before)) in server_cpu(contenders)?.into_iter().zip(before).enumerate() {
                let cpu = after.saturating_sub(before);
                if at == next {
                    turn.server_cpu = cpu;
                } else {
                    all[at].charge_background(cpu);
                    turn.seconds -= least_seconds(cpu);
                }
            }
            all[next].add(round, &turn)?;
        }
    }
    Ok(all)
}

/// A system with its clients, which stay connected between its turns.
struct Contender<'s> {
    system: &'s System,
    callers: Vec<Caller>,
}

struct Caller {
    client: Box<dyn Client>,
    generator: Generator,
    latencies: Vec<Duration>,
}

impl<'s> Contender<'s> {
    async fn connect(system: &'s System, load: Load) -> Result<Self> {
        let mut callers = Vec::new();
        for number in 0..load.clients {
            let generator = Generator::new(load.keys, load.value_bytes, load.run, number);
            callers.push(Caller { client: system.client(number).await?, generator, latencies: Vec::new() });
        }
        Ok(Self { system, callers })
    }

    async fn run(&mut self, op: Op, interval: Option<Duration>) -> Result<Sample> {
        let mut sample = Sample::new()?;
        let cpu_before = own_cpu()?;
        let began = Instant::now();
        let count = self.callers.len() as u32;
        let mut running = JoinSet::new();
        for (number, caller) in (0..).zip(self.callers.drain(..)) {
            // Paced clients start one after the other, so that requests arrive evenly.
            let first = began + interval.unwrap_or_default() * number / count;
            running.spawn(caller.run(op, first, began + TURN, interval));
        }
        self.callers = running.join_all().await.into_iter().collect::<Result<_>>()?;
        sample.seconds = began.elapsed().as_secs_f64();
        sample.client_cpu = own_cpu()?.saturating_sub(cpu_before);
        for latency in self.callers.iter_mut().flat_map(|caller| caller.latencies.drain(..)) {
            sample.calls += 1;
            sample.latency_us.saturating_record(latency.as_micros().max(1) as u64);
        }
        ensure!(sample.calls > 0, "a turn has ended without a request");
        Ok(sample)
    }
}

impl Caller {
    async fn run(mut self, op: Op, mut due: Instant, end: Instant, interval: Option<Duration>) -> Result<Self> {
        while due < end {
            // A request that is delayed by the previous one is timed from when it was due. A late timer is not the
            // system's fault, so it is not counted.
            let mut began = due;
            if due > Instant::now() {
                sleep_until(due).await;
                began = Instant::now();
            }
            self.client.call(op, &mut self.generator).await.context("a request has failed")?;
            self.generator.calls += 1;
            let now = Instant::now();
            self.latencies.push(now - began);
            due = interval.map_or(now, |interval| due + interval);
        }
        Ok(self)
    }
}
