//! `meshstore backup`: a backup is a consistent snapshot of the whole cluster at one revision, in one file.

mod create;
mod extract;
mod inspect;
mod list;
mod prune;
mod restore;
mod source;
mod status;
mod verify;

use std::{
    fs,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
    sync::Arc,
};

use clap::Subcommand;
use indicatif::{ProgressBar, ProgressStyle};
use meshstore_platform::Environment;
use meshstore_server::backup::{Keep, OnProgress};

use self::source::SourceArgs;
pub(super) use self::{create::fetch_to_file, source::private_key};
use crate::{failure::Failure, output::atomic_file::file_error, session::Session};

/// The exit code after Ctrl-C, as in shells.
const INTERRUPTED: i32 = 130;

const LOCATIONS: &str = "\
LOCATION is a directory, or s3://BUCKET/PREFIX?endpoint=URL&region=NAME with the credentials in AWS_ACCESS_KEY_ID, \
AWS_SECRET_ACCESS_KEY and the other usual variables. BACKUP is a file, - for standard input, LOCATION/NAME.backup, or \
just LOCATION for the newest backup in it. If several clusters have backups there, choose one with --cluster.";

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Back up the whole cluster, as of one revision, to a file or a backup location
    #[command(
        after_help = format!("\
            Any node can make the backup, while writes continue. With the default read mode it contains every \
            write that was acknowledged before. A file gets its name only when it is complete, checked and on disk; \
            in a location the backup is named automatically.\n\n\
            {LOCATIONS}\n\n\
            Examples:\n  \
            meshstore backup create monday.backup\n  \
            meshstore backup create monday.backup --read stale:10s \\\n    --endpoints 10.0.0.3:7401\n  \
            meshstore backup create s3://backups/mesh --recipient age1...")
    )]
    Create {
        /// File to create, which must not exist yet; - for standard output; or a backup location
        #[arg(value_name = "FILE|LOCATION")]
        to: String,
        /// Encrypt the backup for this public key (from `age-keygen`). May be repeated
        #[arg(long, value_name = "KEY")]
        recipient: Vec<String>,
        /// Write an unencrypted backup even if the node encrypts its data
        #[arg(long, conflicts_with = "recipient")]
        unencrypted: bool,
    },
    /// List the backups in a location, oldest first
    #[command(after_help = format!("\
            Needs no running cluster.\n\n\
            {LOCATIONS}\n\n\
            Example:\n  \
            meshstore backup list /srv/backups"))]
    List {
        /// Backup location: a directory or an s3:// URL
        location: String,
    },
    /// Read and check a whole backup, and show what it contains
    #[command(after_help = format!("\
            Needs no running cluster.\n\n\
            {LOCATIONS}\n\n\
            Example:\n  \
            meshstore backup inspect monday.backup"))]
    Inspect(SourceArgs),
    /// Check a backup: all checksums and totals, and with --restore that it can be restored
    #[command(
        after_help = format!("\
            Needs no running cluster. An encrypted backup in a backup location can also be checked without its key: the file \
            is then only compared with the hash of what was written.\n\n\
            {LOCATIONS}\n\n\
            Example:\n  \
            meshstore backup verify /srv/backups --restore")
    )]
    Verify {
        #[command(flatten)]
        source: SourceArgs,
        /// Also restore the backup, into a temporary directory that is removed afterwards
        #[arg(long)]
        restore: bool,
        /// Where to create that directory, which needs as much space as a node [default: the system's temporary
        /// directory]
        #[arg(long, value_name = "DIR", requires = "restore")]
        temp_dir: Option<PathBuf>,
    },
    /// Create the first node of a new cluster from a backup
    #[command(
        after_help = format!("\
            Needs no running cluster, and changes none. The new cluster has its own id and no sessions, and its \
            revision is 4,294,967,296 higher, so clients notice that the history is a different one. The output \
            says how to start the node. The options that describe the node mean the same as for `meshstore serve`, so \
            no cluster.toml is needed. If root runs the command, the files go to the owner of the data directory.\n\n\
            {LOCATIONS}\n\n\
            Examples:\n  \
            meshstore backup restore monday.backup\n  \
            meshstore backup restore /srv/backups --data data/1 \\\n    --config cluster.toml --node 1")
    )]
    Restore(restore::Restore),
    /// Show the state of the cluster's scheduled backups
    #[command(after_help = "\
            The leader makes these backups, as configured under [backup] in cluster.toml. Exits with 1 if something \
            is wrong with them.\n\n\
            Example:\n  \
            meshstore backup status")]
    Status,
    /// Copy one namespace or collection from a backup into the running cluster, or compare them
    #[command(
        after_help = format!("\
            The backup is restored into a temporary node on this machine, from which the data is copied with \
            ordinary writes. Older versions and grants are not copied. To put the copy in place of the \
            original, use `meshstore kv namespace swap` or `meshstore broker swap`.\n\n\
            {LOCATIONS}\n\n\
            Examples:\n  \
            meshstore backup extract /srv/backups --namespace billing --diff\n  \
            meshstore backup extract /srv/backups --namespace billing --to billing-before\n  \
            meshstore backup extract /srv/backups --collection shop.orders --to shop.old\n  \
            meshstore backup extract /srv/backups --collection shop.customers --missing")
    )]
    Extract(extract::Extract),
    /// Delete old backups from a location
    #[command(after_help = "\
            For each cluster these backups are kept: the newest one, all from the 24 hours before it, and the last \
            one of each of the most recent days and months that have a backup.\n\n\
            Example:\n  \
            meshstore backup prune /srv/backups --keep-daily 7 --keep-monthly 12 --dry-run")]
    Prune {
        /// Backup location: a directory or an s3:// URL
        location: String,
        /// Keep the last backup of each of this many days
        #[arg(long, value_name = "DAYS")]
        keep_daily: usize,
        /// Keep the last backup of each of this many months
        #[arg(long, value_name = "MONTHS")]
        keep_monthly: usize,
        /// Show which backups would be deleted, but delete none
        #[arg(long)]
        dry_run: bool,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Create { to, recipient, unencrypted } => create::create(session, &to, &recipient, unencrypted).await,
            Self::List { location } => list::list(&session.out, &location).await,
            Self::Inspect(source) => inspect::inspect(&session.out, &source).await,
            Self::Verify { source, restore, temp_dir } => {
                let mode = match restore {
                    true => verify::Mode::TestRestore { temp_dir: temp_dir.unwrap_or_else(std::env::temp_dir) },
                    false => verify::Mode::Integrity,
                };
                verify::verify(&session.out, &source, mode).await
            }
            Self::Restore(restore) => restore.run(&session.out).await,
            Self::Extract(extract) => extract.run(session).await,
            Self::Status => status::show(session).await,
            Self::Prune { location, keep_daily, keep_monthly, dry_run } => {
                let keep = Keep { daily: keep_daily, monthly: keep_monthly };
                prune::prune(&session.out, &location, keep, dry_run).await
            }
        }
    }
}

/// Creates a directory in `parent` that only the owner can read, and calls `work` with an unused path in it. Removes the
/// directory afterwards, also after Ctrl-C.
pub(crate) async fn with_private_dir<T>(
    environment: &Environment,
    parent: &Path,
    work: impl AsyncFnOnce(PathBuf) -> Result<T, Failure>,
) -> Result<T, Failure> {
    let directory = parent.join(format!("meshstore-backup-{:016x}", environment.clock.random() >> 64));
    fs::DirBuilder::new().mode(0o700).create(&directory).map_err(|error| file_error(&error, &directory))?;
    let to_remove = directory.clone();
    let ctrl_c_handler = tokio::spawn(async move {
        if tokio::signal::ctrl_c().await.is_ok() {
            let _ = fs::remove_dir_all(&to_remove);
            std::process::exit(INTERRUPTED);
        }
    });
    let result = work(directory.join("node")).await;
    ctrl_c_handler.abort();
    let removed = fs::remove_dir_all(&directory).map_err(|error| file_error(&error, &directory));
    result.and_then(|result| removed.map(|()| result))
}

/// A progress bar, shown at a terminal.
fn bar(bytes: u64, qualifier: &str) -> ProgressBar {
    let bar = ProgressBar::new(bytes);
    let template = format!("{{bar:40}} {{bytes}} of {qualifier}{{total_bytes}}, {{bytes_per_sec}}");
    match ProgressStyle::with_template(&template) {
        Ok(style) => bar.with_style(style),
        Err(_) => bar,
    }
}

/// Shows the progress of reading a backup.
fn read_progress() -> OnProgress {
    let bar = bar(0, "");
    Arc::new(move |read, total| {
        bar.set_length(total);
        bar.set_position(read);
        if read >= total {
            bar.finish_and_clear();
        }
    })
}
