//! The `meshstore` command, which runs a node (`serve`) or talks to a cluster.
//!
//! `commands/` has a module for each command. `input/` parses the command line and reads values from arguments, files and
//! standard input. `output/` prints results as text or JSON, and writes files. `session.rs` gives a command its
//! [`Client`](meshstore_client::Client), `failure.rs` has messages, hints and exit codes, and `traces/` exports spans.
//!
//! Invariants: standard output carries results only, standard error everything else; a closed standard
//! output ends the command quietly; the exit code says what kind of failure it was.

mod commands;
mod failure;
mod input;
mod output;
mod session;
mod signals;
mod traces;

use std::{
    io::{self, Write},
    path::PathBuf,
    process::ExitCode,
};

use clap::{ArgMatches, FromArgMatches, Parser, Subcommand};
use opentelemetry::trace::FutureExt;
use rustix::fs::Mode;

use self::{
    commands::{
        audit, backup, bench, broker, completions, config, data, dev, doc, doctor, election, encryption, erase, etcd,
        follow, history, init, kv, lease, lock, log, mailbox, manual, member, mesh, message, node_state, policy,
        records, recover, registry, route, security, serve, state, status, studio, txn, verify, version, watch, whoami,
    },
    failure::Failure,
    input::{
        grammar,
        options::{Options, TRANSACTION, Transactional},
    },
    output::{Output, lists::TableFormat},
    session::Session,
    traces::Traces,
};

const EXIT_CODES: &str = "\
Exit codes:
  0  success
  1  failed, or the outcome is unknown: the change may have been made
  2  wrong usage or invalid argument
  3  not found
  4  cluster unavailable or too busy, or timed out; nothing was changed
  5  refused: conflict, false condition, missing permission, expired cursor, or
     the data does not allow it. Also if a check found problems

Environment variables: MESHSTORE_ENDPOINTS, MESHSTORE_CA, MESHSTORE_CERT, MESHSTORE_KEY, MESHSTORE_TOKEN_FILE, \
MESHSTORE_TOKEN, MESHSTORE_SERVER_ID and MESHSTORE_TRANSACTION; for `serve` also MESHSTORE_CONFIG, MESHSTORE_NODE, MESHSTORE_DATA, \
MESHSTORE_ENGINE, MESHSTORE_INSECURE and MESHSTORE_LOG. Options on the command line take precedence. \
OTEL_EXPORTER_OTLP_ENDPOINT turns on traces.

Examples:
  meshstore serve
  meshstore mesh apply mesh.yaml
  meshstore mesh status europe
  meshstore mailbox send --from shop --to berlin --id order-17 hello
  meshstore message trace order-17";

/// A replicated store for service meshes: runs a node, or talks to a cluster.
#[derive(Debug, Parser)]
#[command(name = "meshstore", version, after_help = EXIT_CODES, max_term_width = 110, disable_help_subcommand = true)]
struct Cli {
    #[command(flatten)]
    options: Options,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run a node
    Serve(serve::Serve),
    /// Run a cluster on this machine, and inject faults into it
    Dev(dev::Dev),
    /// Write cluster.toml and certificates for a new cluster
    Init(init::Init),
    /// Show the nodes: roles, log positions, members and record counts
    Status(status::Status),
    /// Check clocks, disks, ports, limits, versions and latency, and suggest fixes
    Doctor(doctor::Doctor),
    /// Open the console of the cluster in a browser
    Studio(studio::Studio),
    /// Add, remove, promote and move nodes, or transfer leadership
    #[command(subcommand)]
    Member(member::Command),
    /// Manage the mesh topology: meshes, nodes, routes, regions, history
    Mesh(Transactional<mesh::Command>),
    /// Trace, read, store and delete messages by ID; `mailbox` delivers them
    Message(Transactional<message::Command>),
    /// Send, publish, receive and acknowledge messages as a work queue
    #[command(subcommand)]
    Mailbox(mailbox::Command),
    /// Read and write shared state: bytes by key, separate from the namespaces of `kv`
    State(Transactional<records::Command<state::State>>),
    /// Read, write and query values by key in namespaces, with history
    Kv(Transactional<kv::Command>),
    /// Insert, find, change and delete JSON documents in collections
    Doc(doc::Doc),
    /// Declare collections, and grant services access to them
    Broker(broker::Broker),
    /// Migrate, check and analyze collections; limit document lifetimes
    Data(data::Group),
    /// Manage data contracts: versions, reviews and related records
    Registry(registry::Group),
    /// Show, verify and export the audit trail: who did what, and when
    #[command(subcommand)]
    Audit(audit::Command),
    /// Manage permissions (with TLS): grants, roles and quotas
    #[command(subcommand)]
    Policy(policy::Command),
    /// Show who you are to the cluster, why, and what you may do
    #[command(after_help = "Example:\n  meshstore --ca tls/ca.crt --token-file billing.token whoami")]
    Whoami,
    /// Manage leases: keys attached to one are deleted when it ends
    #[command(subcommand)]
    Lease(lease::Command),
    Lock(lock::Lock),
    #[command(hide = true)]
    Follow(follow::Follow),
    /// Run a command as the elected leader, or show who is elected
    #[command(subcommand)]
    Election(election::Command),
    /// Read and write the runtime state of mesh nodes: JSON by node ID
    NodeState(Transactional<records::Command<node_state::NodeStates>>),
    /// Read and write your own routing table; the routes that mail takes are `mesh route`
    Route(Transactional<records::Command<route::Routes>>),
    /// Read and write your programs' settings; only `config check` is about cluster.toml
    Config(Transactional<config::Command>),
    /// Read and append to the Raft log and logs of consensus groups
    Log(Transactional<log::Command>),
    /// Apply the changes in a file, all or none, if its conditions hold
    Txn(txn::Txn),
    /// Watch changes as they happen, from now or an earlier revision
    #[command(subcommand)]
    Watch(watch::Command),
    /// Keep changes on disk, and see who changed what
    #[command(subcommand)]
    History(history::Command),
    /// Measure the throughput and latency of the cluster
    Bench(bench::Bench),
    /// Create, check, restore and prune backups of the whole cluster
    #[command(subcommand)]
    Backup(backup::Command),
    /// Create and rotate the keys that encrypt the files of nodes
    #[command(subcommand)]
    Encryption(encryption::Command),
    /// Make sure that deleted data is gone from all nodes
    Erase(erase::Erase),
    /// Copy keys and leases from an etcd cluster, or back to one
    #[command(subcommand)]
    Etcd(etcd::Command),
    /// Check the data directories of stopped nodes
    Verify(verify::Verify),
    /// Recover from lost disks or a lost majority (works on stopped nodes)
    #[command(subcommand)]
    Recover(recover::Command),
    /// Print a completion script for a shell
    #[command(
        after_help = "Examples:\n  meshstore completions bash > /etc/bash_completion.d/meshstore\n  meshstore completions zsh > ~/.zfunc/_meshstore"
    )]
    Completions {
        /// Shell to print the script for
        shell: clap_complete::Shell,
    },
    /// Write the manual pages into a directory
    #[command(after_help = "Example:\n  meshstore manual /usr/local/share/man/man1")]
    Manual {
        /// Directory for meshstore.1 and a page for each command
        dir: PathBuf,
    },
    /// Create certificates and tokens for nodes and clients
    #[command(subcommand)]
    Security(security::Command),
    /// Show the version, data format and feature level of this binary
    #[command(after_help = "Example:\n  meshstore version --json")]
    Version,
}

impl Command {
    /// The transaction that the command takes part in. Errors: `Usage` if its id is empty, or if one is given and the
    /// command cannot take part in any.
    fn transaction(&self) -> Result<Option<String>, Failure> {
        let transaction_args = match self {
            Self::Mesh(Transactional { transaction_args, .. }) => transaction_args,
            Self::Message(Transactional { transaction_args, .. }) => transaction_args,
            Self::Mailbox(mailbox::Command::Send(send)) => &send.transaction_args,
            Self::Mailbox(mailbox::Command::Publish(publish)) => &publish.transaction_args,
            Self::Mailbox(mailbox::Command::Ack(ack)) => &ack.transaction_args,
            Self::Mailbox(mailbox::Command::Relay(relay)) => &relay.transaction_args,
            Self::State(Transactional { transaction_args, .. }) => transaction_args,
            Self::Kv(Transactional { transaction_args, .. }) => transaction_args,
            Self::Doc(doc) => &doc.transaction_args,
            Self::NodeState(Transactional { transaction_args, .. }) => transaction_args,
            Self::Route(Transactional { transaction_args, .. }) => transaction_args,
            Self::Config(Transactional { transaction_args, .. }) => transaction_args,
            Self::Log(Transactional { transaction_args, .. }) => transaction_args,
            // Refuse, so that the command does not silently run outside the transaction that the user has begun.
            _ if std::env::var_os(TRANSACTION).is_some_and(|id| !id.is_empty()) => {
                return Err(Failure::usage(format!(
                    "this command cannot be part of a transaction: unset {TRANSACTION} first"
                )));
            }
            _ => return Ok(None),
        };
        match transaction_args.transaction.as_deref() {
            Some("") if matches!(self, Self::Kv(Transactional { command: kv::Command::Begin(_), .. })) => Ok(None),
            // `export MESHSTORE_TRANSACTION=$(meshstore kv begin)` hides a failure even from `set -e`.
            Some("") => Err(Failure::usage(format!(
                "{TRANSACTION} is empty, as after a `kv begin` that failed: begin again, or unset it to run outside a transaction"
            ))),
            id => Ok(id.map(Into::into)),
        }
    }
}

/// Runs the command line.
pub fn main() -> ExitCode {
    // Detected before parsing, so that usage errors are reported in JSON, too.
    let json = std::env::args_os().skip(1).take_while(|argument| argument != "--").any(|argument| argument == "--json");
    let matches = grammar::parse(std::env::args_os());
    let parsed = matches.and_then(|matches| Ok((Cli::from_arg_matches(&matches)?, matches)));
    let result = match parsed {
        Ok((cli, matches)) => run(cli, &matches),
        Err(error) if !error.use_stderr() => {
            // Help or version. A failure to print cannot be reported anywhere.
            let _ = error.print();
            return ExitCode::SUCCESS;
        }
        Err(error) if json => Err(Failure::usage(format!("{error}{}", grammar::usage_tip(&error)))),
        Err(error) => {
            // Not `error.print()`: the error repeats arguments, which may be stored names with control characters.
            let _ = write!(io::stderr(), "{}", output::visible(&format!("{error}{}", grammar::usage_tip(&error))));
            return ExitCode::from(failure::USAGE);
        }
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => failure.report(json),
    }
}

fn run(cli: Cli, matches: &ArgMatches) -> Result<(), Failure> {
    let Cli { mut options, command } = cli;
    options.prefer_typed_certificate(matches);
    let name = grammar::name(matches);
    options.table = TableFormat::chosen(matches, &name);
    if options.json && options.table.is_some() {
        return Err(Failure::usage("choose one of --json, --csv and --tsv"));
    }
    if matches!(command, Command::Serve(_) | Command::Backup(_) | Command::Recover(_)) {
        // sled and object_store create files with data, and cannot be given a mode. Other commands keep the caller's umask,
        // which the programs that they run inherit.
        rustix::process::umask(Mode::RWXG | Mode::RWXO);
    }
    let command = match command {
        Command::Serve(serve) => return serve.run(),
        Command::Dev(dev) => return dev.run(&options),
        Command::Follow(follow) => return follow.run(),
        Command::Recover(recover) => return recover.run(options.json),
        Command::Verify(verify) => return verify.run(options.json),
        Command::Completions { shell } => return completions::run(shell),
        Command::Manual { dir } => return manual::run(&dir, options.json),
        Command::Version => return version::run(&Output::chosen(&options)),
        Command::Init(init) => return init.run(options.json),
        Command::Security(security) => return security.run(Output::chosen(&options)),
        other => other,
    };
    let transaction = command.transaction()?;
    let mut runtime = match &command {
        // Reading a backup blocks its thread until other tasks have fetched the data.
        Command::Bench(_) | Command::Backup(_) | Command::Data(_) => tokio::runtime::Builder::new_multi_thread(),
        _ => tokio::runtime::Builder::new_current_thread(),
    };
    let runtime = runtime.enable_all().build()?;
    let _traces = Traces::start("meshstore-cli", Vec::new(), traces::print_warning);
    let span = traces::command(name);
    let work = async {
        let session = Session::new(options, transaction);
        let result = run_with_session(command, &session).await;
        session.end().await;
        result
    };
    let result = runtime.block_on(work.with_context(span.clone()));
    traces::end(&span, &result);
    result
}

/// Runs a command that talks to a cluster.
async fn run_with_session(command: Command, session: &Session) -> Result<(), Failure> {
    match command {
        // `run` handles these. They are listed explicitly so that an unhandled new command is a compile error.
        Command::Serve(_)
        | Command::Dev(_)
        | Command::Follow(_)
        | Command::Recover(_)
        | Command::Verify(_)
        | Command::Completions { .. }
        | Command::Manual { .. }
        | Command::Version
        | Command::Init(_)
        | Command::Security(_) => Ok(()),
        Command::Backup(command) => command.run(session).await,
        Command::Encryption(command) => command.run(session).await,
        Command::Erase(erase) => erase.run(session).await,
        Command::Status(status) => status.run(session).await,
        Command::Doctor(doctor) => doctor.run(session).await,
        Command::Whoami => whoami::run(session).await,
        Command::Studio(studio) => studio.run(session).await,
        Command::Etcd(command) => command.run(session).await,
        Command::Member(command) => command.run(session).await,
        Command::Mesh(group) => group.command.run(session).await,
        Command::Message(group) => group.command.run(session).await,
        Command::Mailbox(command) => command.run(session).await,
        Command::State(group) => group.command.run(session).await,
        Command::Kv(group) => group.command.run(session).await,
        Command::Doc(doc) => doc.run(session).await,
        Command::Broker(broker) => broker.run(session).await,
        Command::Data(group) => group.run(session).await,
        Command::Registry(group) => group.run(session).await,
        Command::Audit(command) => command.run(session).await,
        Command::Policy(command) => command.run(session).await,
        Command::Lease(command) => command.run(session).await,
        Command::Lock(lock) => lock.run(session).await,
        Command::Election(command) => command.run(session).await,
        Command::NodeState(group) => group.command.run(session).await,
        Command::Route(group) => group.command.run(session).await,
        Command::Config(group) => group.command.run(session).await,
        Command::Log(group) => group.command.run(session).await,
        Command::Txn(txn) => txn.run(session).await,
        Command::Watch(command) => command.run(session).await,
        Command::History(command) => command.run(session).await,
        Command::Bench(bench) => bench.run(session).await,
    }
}
