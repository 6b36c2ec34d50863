//! The instructions that the nodes execute for one request, counted by valgrind's callgrind. Unlike time, they hardly
//! depend on the machine. However, the machine's load affects how many requests share a log entry, and therefore the
//! cost of Raft. So only the two per-request stages have budgets: serve and apply.
//!
//! Requests go to the leader in waves of 64 on one connection. What the nodes execute while idle is subtracted. The kernel, cache
//! misses and flushes are not counted: confirm a gain with `scripts/bench summary --baseline`.

use std::{
    collections::BTreeMap,
    fs,
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, bail, ensure};
use clap::ValueEnum;
use futures_util::future::try_join_all;
use tokio::time::sleep;

use crate::{
    Shared,
    callgrind::{Counter, Executed, Method},
    load::{Generator, Op},
    report,
    systems::{Client, Kind, Setup, System},
};

const RECORDS: u64 = 5_000;
const VALUE_BYTES: usize = 256;
const WAVE: u32 = 64;
const WAVES: u32 = 30;
const WARM_UP_WAVES: u32 = 4;
const IDLE_TIME: Duration = Duration::from_secs(4);
/// Long enough that no flush happens during a measurement.
const FLUSH_AFTER_S: u64 = 3_600;
/// The tasks of an HTTP/2 server: one for each connection, and one for each request.
const SERVE_METHODS: [Method; 2] = [
    Method { type_path: "hyper::server::conn::http2::Connection", name: "poll" },
    Method { type_path: "hyper::proto::h2::server::H2Stream", name: "poll" },
];
const APPLY_METHOD: Method = Method { type_path: "meshstore_raft::state_machine::Machine", name: "apply_entry" };

/// Which requests, and their budgets.
#[derive(Debug, clap::Args)]
pub struct Instructions {
    /// Requests to count [default: all]
    #[arg(long, value_delimiter = ',', value_name = "REQUEST")]
    only: Vec<Case>,
    /// Number of waves of 64 requests
    #[arg(long, default_value_t = WAVES, value_parser = clap::value_parser!(u32).range(1..))]
    waves: u32,
    /// Fail if serving or applying a request exceeds its budget in this file
    #[arg(long, value_name = "FILE")]
    budgets: Option<PathBuf>,
    /// Keep the leader's profiles in this directory, for callgrind_annotate or KCachegrind
    #[arg(long, value_name = "DIRECTORY")]
    profiles: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Case {
    Get,
    UnaryGet,
    EtcdGet,
    Put,
    UnaryPut,
    EtcdPut,
    Insert,
    Find,
}

impl Case {
    fn name(self) -> String {
        report::argument_name(&self)
    }

    fn kind(self) -> Kind {
        match self {
            Self::Get | Self::Put | Self::Insert | Self::Find => Kind::Stream,
            Self::UnaryGet | Self::UnaryPut => Kind::Unary,
            Self::EtcdGet | Self::EtcdPut => Kind::AsEtcd,
        }
    }

    fn op(self) -> Op {
        match self {
            Self::Get | Self::UnaryGet | Self::EtcdGet => Op::Get,
            Self::Put | Self::UnaryPut | Self::EtcdPut => Op::Put,
            Self::Insert => Op::Insert,
            Self::Find => Op::Find,
        }
    }
}

/// Instructions per request.
#[derive(Clone, Copy)]
struct Count {
    leader: f64,
    /// The part of `leader` spent serving the request; `None` if those functions are inlined, as in the packaged
    /// binary, or have no symbols.
    serve: Option<f64>,
    /// The part of `leader` spent applying the request; `None` under the same conditions as `serve`.
    apply: Option<f64>,
    /// The mean of the two followers.
    follower: f64,
}

#[derive(Clone, Copy, serde::Deserialize)]
struct Budget {
    serve: f64,
    apply: f64,
}

impl Count {
    fn line(self, case: Case) -> String {
        let cell =
            |instructions: Option<f64>| instructions.map_or("inlined".into(), |count| rounded(count).to_string());
        let cells = [Some(self.leader), self.serve, self.apply, Some(self.follower)].map(cell);
        format!("| {} | {} |", case.name(), cells.join(" | "))
    }
}

/// The table's introduction and header row.
pub fn head() -> String {
    format!(
        "Instructions per request in user space, in waves of {WAVE} requests, with {RECORDS} records. Flushes are not counted.\n\n\
         | request | leader | of which: serve | apply | follower |\n|---|---:|---:|---:|---:|"
    )
}

/// The rows of the table.
pub async fn lines(shared: &Shared) -> Result<String> {
    let plan = Instructions { only: Vec::new(), waves: WAVES, budgets: None, profiles: None };
    let mut lines = Vec::new();
    for case in Case::value_variants() {
        lines.push(count(shared, &plan, *case).await.with_context(|| case.name())?.line(*case));
    }
    Ok(lines.join("\n"))
}

pub async fn run(shared: &Shared, plan: &Instructions) -> Result<()> {
    let budgets = plan.budgets.as_deref().map(read_budgets).transpose()?;
    println!("{}", head());
    let mut exceeded = Vec::new();
    for case in if plan.only.is_empty() { Case::value_variants() } else { &plan.only } {
        let name = case.name();
        let count = count(shared, plan, *case).await.with_context(|| name.clone())?;
        println!("{}", count.line(*case));
        if let Some(budgets) = &budgets {
            let Budget { serve, apply } = *budgets.get(&name).with_context(|| format!("{name} has no budget"))?;
            let missing =
                "a stage is not in the profile: its function is inlined or renamed, or the binary has no symbols";
            if count.serve.context(missing)? > serve || count.apply.context(missing)? > apply {
                exceeded.push(format!("{name} (serve {serve}, apply {apply})"));
            }
        }
    }
    if !exceeded.is_empty() {
        bail!("over budget: {}; --profiles shows where the instructions go", exceeded.join(", "));
    }
    Ok(())
}

fn rounded(instructions: f64) -> f64 {
    (instructions.max(0.0) / 100.0).round() * 100.0
}

fn read_budgets(file: &Path) -> Result<BTreeMap<String, Budget>> {
    let budgets = fs::read(file).map_err(anyhow::Error::from).and_then(|json| Ok(serde_json::from_slice(&json)?));
    budgets.with_context(|| format!("cannot read the budgets in {}", file.display()))
}

/// Each case has a cluster of its own, so that its count does not depend on the others.
async fn count(shared: &Shared, plan: &Instructions, case: Case) -> Result<Count> {
    let home = shared.home()?;
    let setup = Setup { flush_after_s: FLUSH_AFTER_S, under_callgrind: true, ..Setup::default() };
    let system = System::start_with(case.kind(), setup, shared, home.path()).await?;
    system.fill(case.op().data().context("no records")?, RECORDS, VALUE_BYTES).await?;
    system.settle_now().await?;
    let leader = system.meshstore()?.leader().await?;
    let client = system.client(0).await?;
    let mut generators: Vec<_> = (0..WAVE).map(|number| Generator::new(RECORDS, VALUE_BYTES, 0, number)).collect();

    let counter = Counter::start(home.path(), system.pids()).await?;
    send_waves(&*client, case.op(), &mut generators, WARM_UP_WAVES).await?;
    let idle = counter.count(async {
        sleep(IDLE_TIME).await;
        Ok(())
    });
    let idle = idle.await?;
    let loaded = counter.count(send_waves(&*client, case.op(), &mut generators, plan.waves)).await?;
    ensure!(system.meshstore()?.leader().await? == leader, "the leader has changed; try again");
    if let Some(directory) = &plan.profiles {
        fs::create_dir_all(directory)?;
        fs::write(directory.join(case.name()), &loaded[leader].profile)?;
    }
    let requests = f64::from(plan.waves * WAVE);
    let per_request =
        |node: usize, part: &dyn Fn(&Executed) -> u64| loaded_less_idle(&loaded[node], &idle[node], part) / requests;
    let total = |node| per_request(node, &|executed| executed.instructions);
    let within = |method: Method, is_expected: bool| {
        let is_missing = is_expected && loaded[leader].within(method) == 0;
        (!is_missing).then(|| per_request(leader, &|executed| executed.within(method)))
    };
    let serve = SERVE_METHODS.into_iter().map(|method| within(method, true)).sum();
    let apply = within(APPLY_METHOD, matches!(case.op(), Op::Put | Op::Insert));
    let followers: Vec<f64> = (0..loaded.len()).filter(|node| *node != leader).map(total).collect();
    Ok(Count { leader: total(leader), serve, apply, follower: followers.iter().sum::<f64>() / followers.len() as f64 })
}

fn loaded_less_idle(loaded: &Executed, idle: &Executed, part: &dyn Fn(&Executed) -> u64) -> f64 {
    part(loaded) as f64 - part(idle) as f64 * loaded.elapsed.div_duration_f64(idle.elapsed)
}

async fn send_waves(client: &dyn Client, op: Op, generators: &mut [Generator], waves: u32) -> Result<()> {
    for _ in 0..waves {
        try_join_all(generators.iter_mut().map(|generator| client.call(op, generator))).await?;
        generators.iter_mut().for_each(|generator| generator.calls += 1);
    }
    Ok(())
}
