//! `meshstore dev` without a subcommand: supervises a cluster in the foreground, in the background, or for the lifetime
//! of a user's program.

use std::{
    env,
    ffi::OsString,
    fs::File,
    io::{self, BufRead as _, BufReader, Read as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use clap::Args;
use futures_util::future::OptionFuture;
use meshstore_api::model::file_kind::FileKind;
use meshstore_dev::{Cluster, Options, Status};
use rustix::{
    process::{Pid, Signal, getpgrp, kill_process},
    termios::tcgetpgrp,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep_until};

use super::{NodesArgs, ScheduleArgs, render};
use crate::{
    commands::follow,
    failure::Failure,
    input,
    output::Output,
    signals::{self, Signals},
};

/// Size limit of a mesh file or manifest.
const MAX_TEXT_BYTES: usize = 64 << 20;
/// How long a program is given to exit after `meshstore dev stop`.
const GRACE: Duration = Duration::from_secs(10);

#[derive(Args, Debug, Default, PartialEq)]
pub(super) struct Start {
    #[command(flatten)]
    nodes: NodesArgs,
    /// Keep the cluster in this directory, or start the one that is there, with the same ports, settings and TLS
    #[arg(long, value_name = "DIR")]
    data: Option<PathBuf>,
    /// Create certificates and an administrator's token, and require them
    #[arg(long)]
    tls: bool,
    /// Apply a mesh file or a manifest, or start from a backup; may be repeated
    #[arg(long, value_name = "PATH")]
    load: Vec<PathBuf>,
    /// Run the nodes of this cluster.toml, with its addresses and settings, but not its data directories
    #[arg(long, value_name = "PATH", conflicts_with_all = ["nodes", "set", "tls"])]
    config: Option<PathBuf>,
    /// Inject and heal faults on a schedule
    #[arg(long)]
    chaos: bool,
    #[command(flatten)]
    schedule: ScheduleArgs,
    /// Return when the cluster is ready, and leave it running until `meshstore dev stop`
    #[arg(long, conflicts_with_all = ["program", "until_stdin"])]
    detach: bool,
    /// For test fixtures: print only the first result, and kill the nodes when standard input has data or ends
    #[arg(long, conflicts_with = "program")]
    until_stdin: bool,
    /// This is the process that --detach leaves running
    #[arg(long, hide = true, requires = "detach")]
    detached: bool,
    /// A program to run, with MESHSTORE_ENDPOINTS set. The cluster ends with it, and its exit code is passed on
    #[arg(last = true)]
    program: Vec<OsString>,
}

impl Start {
    pub(super) async fn run(self, out: &Output) -> Result<(), Failure> {
        let options = self.options()?;
        if self.detached {
            rustix::process::setsid().map_err(io::Error::from)?;
        } else if self.detach {
            return detach(out);
        }
        let mut signals = Signals::listen()?;
        let cluster = signals.interrupt(Cluster::start(&options)).await??;
        if self.chaos {
            cluster.ask(self.schedule.request(self.schedule.choose_seed())).await?;
        }
        let result = if self.program.is_empty() {
            self.announce(out, &cluster.status())?;
            let read_input = || tokio::task::spawn_blocking(|| io::stdin().read_exact(&mut [0]));
            let shows_events = !self.detached && !self.until_stdin;
            tokio::select! {
                Some(_) = OptionFuture::from(self.until_stdin.then(read_input)) => return Ok(()),
                _ = signals.next() => {}
                () = cluster.stop_requested() => {}
                () = print_events(out, &cluster), if shows_events => {}
            }
            Ok(())
        } else {
            run_program(out, &cluster, &self.program, &mut signals).await
        };
        // Another signal kills the nodes instead of waiting for them.
        let _ = signals.interrupt(cluster.stop()).await;
        result
    }

    fn options(&self) -> Result<Options, Failure> {
        if !self.chaos && self.schedule != ScheduleArgs::default() {
            return Err(Failure::usage("--seed, --faults and --outage choose a schedule: pass --chaos, too"));
        }
        let mut options =
            Options { data: self.data.clone(), config: self.config.clone(), tls: self.tls, ..self.nodes.options()? };
        self.load.iter().try_for_each(|path| add_load(&mut options, path))?;
        Ok(options)
    }

    fn announce(&self, out: &Output, status: &Status) -> Result<(), Failure> {
        Output::new(out.json || self.detached).print(&json!(status), || render::welcome(status, false))
    }
}

/// Adds a path of `--load` to the options as a mesh file, a manifest or a backup, depending on its content.
fn add_load(options: &mut Options, path: &Path) -> Result<(), Failure> {
    let name = path.to_string_lossy();
    let refuse = |reason: &str| Err(Failure::usage(format!("--load {name}: {reason}")));
    let is_location = path.is_dir() || name.starts_with("s3://");
    if !is_location && !path.is_file() {
        return refuse(if path.exists() || name == "-" { "a pipe cannot be loaded" } else { "there is no such file" });
    }
    let may_be_text = !is_location && !name.ends_with(".backup");
    match may_be_text.then(|| input::file_text(&name, MAX_TEXT_BYTES)) {
        Some(Ok(text)) => {
            match input::deserialize::<Value>(FileKind::Mesh, &text).map_err(|failure| failure.in_file(&name))? {
                document if document.get("mesh").is_some() => options.meshes.push(path.into()),
                document if document.get("kind").is_some() => options.manifests.push(path.into()),
                _ => return refuse("is neither a mesh file (with `mesh`), nor a manifest (with `kind`), nor a backup"),
            }
        }
        Some(Err(failure)) if [".yaml", ".yml", ".json"].iter().any(|extension| name.ends_with(extension)) => {
            return Err(failure);
        }
        _ if options.backup.is_some() => return refuse("a cluster starts from one backup only"),
        _ if options.config.is_some() => return refuse("a backup cannot be combined with --config; use --set"),
        _ => options.backup = Some(path.into()),
    }
    Ok(())
}

/// Re-runs this command line in the background, and waits until it prints the status of the ready cluster.
fn detach(out: &Output) -> Result<(), Failure> {
    let mut command = Command::new(env::current_exe()?);
    command.args(env::args_os().skip(1).filter(|argument| argument != "--")).arg("--detached");
    let mut supervisor = command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
    let line = supervisor.stdout.take().and_then(|stdout| BufReader::new(stdout).lines().next()?.ok());
    if let Some(status) = line.and_then(|line| serde_json::from_str::<Status>(&line).ok()) {
        return out.print(&json!(status), || render::welcome(&status, true));
    }
    let ended = supervisor.wait_with_output()?;
    out.note(String::from_utf8_lossy(&ended.stderr).trim_end());
    Err(Failure::Exit(signals::exit_code(ended.status).max(1)))
}

/// Prints timeline events to standard error as they happen. Never returns.
pub(super) async fn print_events(out: &Output, cluster: &Cluster) {
    let mut events = cluster.events();
    loop {
        if let Ok(event) = events.recv().await {
            out.note(&if out.json { json!(event).to_string() } else { render::event(&event) });
        }
    }
}

/// Runs the user's program against the cluster. Standard output is left to the child.
async fn run_program(
    out: &Output,
    cluster: &Cluster,
    words: &[OsString],
    signals: &mut Signals,
) -> Result<(), Failure> {
    let status = cluster.status();
    out.note(&if out.json { json!(status).to_string() } else { render::status(&status) + "\n" });
    let mut program = follow::command(words)?;
    cluster.connect(&mut program);
    let mut child = tokio::process::Command::from(program).spawn()?;
    let is_at_terminal = File::open("/dev/tty").is_ok_and(|terminal| tcgetpgrp(terminal) == Ok(getpgrp()));
    let mut kill_at = None;
    let exit = loop {
        let signal = tokio::select! {
            exit = child.wait() => break exit?,
            signal = signals.next() => signal,
            () = cluster.stop_requested() => {
                kill_at.get_or_insert(Instant::now() + GRACE);
                Signal::TERM
            }
            Some(()) = OptionFuture::from(kill_at.map(sleep_until)) => {
                kill_at = None;
                Signal::KILL
            }
        };
        if let Some(pid) = child.id().and_then(|id| Pid::from_raw(id.try_into().ok()?))
            && !signals::reaches_child(signal, is_at_terminal)
        {
            // Harmless if the child has just exited: its pid is not reused until it is reaped.
            let _ = kill_process(pid, signal);
        }
    };
    let timeline = cluster.status().timeline;
    let code = signals::exit_code(exit);
    if out.json {
        out.note(&json!({ "exit_code": code, "timeline": timeline }).to_string());
    } else if timeline.iter().any(|event| event.command.is_some() || event.is_problem) {
        out.note(&format!("\nThe program has ended with code {code}. The timeline:\n{}", render::timeline(&timeline)));
    }
    if code == 0 { Ok(()) } else { Err(Failure::Exit(code)) }
}
