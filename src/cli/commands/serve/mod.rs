//! `meshstore serve`: loads the configuration, starts logging and tracing, and runs a node.

mod bootstrap_check;
pub(super) mod config_marker;
mod repeats;
mod setup;
mod sighup;
mod welcome;

use std::{
    env,
    io::{self, IsTerminal},
    os::unix::process::CommandExt,
    process, thread,
    time::Duration,
};

use clap::Args;
use meshstore_api::telemetry;
use meshstore_node::Node;
use meshstore_platform::config::{Config, Engine, Flags, Log};
use meshstore_server::Hooks;
use opentelemetry::KeyValue;
use tracing_subscriber::{EnvFilter, filter::LevelFilter, layer::SubscriberExt, util::SubscriberInitExt};

pub(super) use self::setup::{FILE, LAST_ID, NodeArgs, PORTS, Setup, built_in_data_dir, load_cluster};
use self::{repeats::Repeats, sighup::Hangups};
use crate::{
    failure::Failure,
    input::{options::duration, pipe},
    output::Output,
    traces::Traces,
};

/// The log target. It is fixed rather than derived from the module path, because operators filter logs by it.
const LOG_TARGET: &str = "meshstore_cli::serve";

#[derive(Args, Debug)]
#[command(
    after_help = "The node runs until it gets SIGINT or SIGTERM, then it stops cleanly. On SIGHUP it reloads its certificates and tokens, if it has any. It logs to standard error. A node that is not in the file needs --node, --peer, --client and --http.\n\nWithout a cluster.toml it runs alone, at 127.0.0.1:7401 and with its data in meshstore-data. With --node N and --join it then joins others, at port 7400 + N and with its data in meshstore-data-N.\n\nExamples:\n  meshstore serve\n  meshstore serve --node 2 --join 127.0.0.1:7501\n  meshstore serve --config cluster.toml --node 1 --data data/1\n  MESHSTORE_NODE=2 MESHSTORE_DATA=/var/lib/meshstore meshstore serve\n  meshstore serve --node 3 --data data/3 --log-level info,meshstore=debug\n  meshstore serve --node 4 --data data/4 --join 127.0.0.1:7501 \\\n    --peer 127.0.0.1:7504 --client 127.0.0.1:7404 --http 127.0.0.1:7604"
)]
pub(crate) struct Serve {
    #[command(flatten)]
    setup: Setup,
    /// Engine of the index: sled or memory [default: engine in the file]
    #[arg(long, env = "MESHSTORE_ENGINE", value_name = "ENGINE")]
    engine: Option<Engine>,
    /// What to log: error, warn, info, debug or trace, also for each module, such as info,meshstore=debug [default:
    /// info,openraft=error]
    #[arg(long, env = "MESHSTORE_LOG", value_name = "FILTER")]
    log_level: Option<String>,
    /// Log in JSON, one object per line
    #[arg(long)]
    log_json: bool,
    /// Log calls that take this long or longer, such as 200ms
    #[arg(long, env = "MESHSTORE_SLOW_CALL", value_name = "TIME", default_value = "1s", value_parser = duration)]
    slow_call: Duration,
    /// With --join: remain a learner, which has all data but no vote
    #[arg(long)]
    learner: bool,
    /// Use the addresses in the file, even if the members have recorded others. Start every node once with --moved if
    /// so many have moved that none can lead, and no node is left at its old address
    #[arg(long)]
    moved: bool,
    /// Accept faults from `meshstore dev` on standard input
    #[arg(long, hide = true)]
    supervised: bool,
}

impl Serve {
    pub(crate) fn run(self) -> Result<(), Failure> {
        let hangups = Hangups::catch()?;
        if pipe::is_dash(self.setup.file()) {
            return Err(Failure::usage(
                "--config -: a node reads its file again when it restarts itself, so name a file",
            ));
        }
        let config = self.setup.load(Flags {
            engine: self.engine,
            log_filter: self.log_level,
            log_json: self.log_json,
            slow_call: Some(self.slow_call),
            learner: self.learner,
            moved: self.moved,
            ..self.setup.flags()
        })?;
        start_log(&config.log)?;
        // A node with TLS reloads its files on SIGHUP, and logs that itself.
        if config.tls.is_none() {
            hangups.log()?;
        }
        let is_built_in = self.setup.is_built_in();
        if is_built_in {
            bootstrap_check::refuse_second_cluster(&self.setup.environment(), &config)?;
        }
        config_marker::update(&self.setup.environment(), &config, is_built_in)?;
        if is_built_in {
            tracing::info!(target: LOG_TARGET, data = %config.data_dir.display(), "there is no {FILE}, so this node has the default settings");
        }
        let welcome_config = (is_built_in && !config.log.json).then(|| config.clone());
        let when_ready = move |node: &Node| {
            if let Some(config) = welcome_config {
                Output::new(false).note(&welcome::text(&config, node.status(false).members.len()));
            }
        };
        let traces = start_traces(&config);
        let result = if self.supervised {
            let node = meshstore_dev::node::attach(self.setup.environment(), &config)?;
            meshstore_server::run(node.environment, config, node.hooks, node.when_ready)
        } else {
            meshstore_server::run(self.setup.environment(), config, Hooks::default(), Box::new(when_ready))
        };
        drop(traces);
        match result {
            Err(fault) if fault.asks_for_rebuild() => Err(restart()),
            // Like a wrong configuration, this is no reason for a service manager to start the node again.
            Err(fault) if fault.is_removal() => Err(Failure::usage(fault.to_string())),
            result => Ok(result?),
        }
    }
}

fn start_traces(config: &Config) -> Option<Traces> {
    let node = KeyValue::new("service.instance.id", config.node.id.to_string());
    let attributes = vec![node, KeyValue::new("meshstore.cluster", config.cluster.name.clone())];
    let traces = Traces::start("meshstore", attributes, |warning| tracing::warn!(target: LOG_TARGET, "{warning}"))?;
    telemetry::turn_on();
    tracing::info!(target: LOG_TARGET, "sending traces to an OpenTelemetry collector");
    Some(traces)
}

/// Replaces this process by a new one with the same arguments and the same process id. Returns only if that fails, with
/// the reason.
fn restart() -> Failure {
    tracing::warn!(target: LOG_TARGET, "restarting");
    let restart_error = |error: io::Error| Failure::Failed(format!("the node cannot restart itself: {error}"));
    let mut arguments = env::args_os();
    match meshstore_platform::os::restart_path() {
        Ok(program) => {
            let name = arguments.next().unwrap_or_else(|| program.clone().into());
            restart_error(process::Command::new(program).arg0(name).args(arguments).exec())
        }
        Err(error) => restart_error(error),
    }
}

/// Silences the openraft modules that log an error for each message received while Raft or its state machine shuts
/// down. If a fault caused the shutdown, the node logs that fault itself.
const QUIET: &str = "openraft::raft::raft_inner=off,openraft::raft::stream_append=off,openraft::core::sm::worker=off,\
                     openraft::core::heartbeat::worker=off";

fn start_log(log: &Log) -> Result<(), Failure> {
    let parse = |text: String| EnvFilter::builder().parse(text).map_err(|error| Failure::usage(error.to_string()));
    let mut filter = parse(format!("{QUIET},{}", log.filter))?;
    // At its more verbose levels sled logs keys and values.
    if filter.max_level_hint().is_none_or(|level| level > LevelFilter::INFO) {
        filter = parse(format!("{QUIET},{},sled=info", log.filter))?;
    }
    // Colours only at a terminal, and not if NO_COLOR is set (no-color.org).
    let colours = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none_or(|value| value.is_empty());
    let subscriber = tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).with_ansi(colours);
    // Otherwise the subscriber reports a failed write to standard error, and panics when that fails too.
    let subscriber = subscriber.log_internal_errors(false);
    let repeats = Repeats::default();
    let started = match log.json {
        true => subscriber.json().finish().with(repeats.clone()).try_init(),
        false => subscriber.finish().with(repeats.clone()).try_init(),
    };
    started.map_err(|error| Failure::Failed(format!("cannot start the log: {error}")))?;
    // On a timer, since no further line may come that could report the end of a flood.
    thread::Builder::new().name("log-repeats".into()).spawn(move || {
        loop {
            thread::sleep(repeats::INTERVAL);
            repeats.report();
        }
    })?;
    Ok(())
}
