//! `meshstore data`: schema migrations, validation, query statistics, retention and code generation for a service's collections.

mod analyze;
mod archive;
mod check;
mod generate;
mod losses;
mod migrate;
mod migration_file;
mod retention;
mod suggest;
mod test_migration;
mod types;

use std::path::{Path, PathBuf};

use clap::{Args, Subcommand};
use meshstore_client::Migrations;

use self::types::{Language, Print};
use crate::{failure::Failure, session::Session};

/// The arguments of `meshstore data`.
#[derive(Args, Debug)]
#[command(subcommand_value_name = "COMMAND")]
pub(crate) struct Group {
    /// Service that owns the collections; required except for analyze, retention and archive
    #[arg(
        long,
        global = true,
        env = "MESHSTORE_SERVICE",
        default_value = "",
        hide_default_value = true,
        value_name = "SERVICE"
    )]
    service: String,
    #[command(subcommand)]
    command: Command,
}

/// The directory of the migrations.
#[derive(Args, Debug)]
struct Directory {
    /// Directory with the migrations, files such as 0001_users.yaml [default: migrations]
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
}

impl Directory {
    fn path(&self) -> &Path {
        self.dir.as_deref().unwrap_or(Path::new("migrations"))
    }

    /// The directory to read migrations from. Errors: `Usage` if --dir names one that does not exist.
    fn existing(&self) -> Result<&Path, Failure> {
        match &self.dir {
            Some(dir) if !dir.exists() => {
                let display_path = dir.to_string_lossy();
                Err(Failure::usage(format!("--dir: there is no directory {display_path}")))
            }
            _ => Ok(self.path()),
        }
    }
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a migration file: a template, or the changes that a manifest or TypeScript tables require
    #[command(after_help = "\
            Read the file before you apply it. A field or collection that is not declared may be renamed, dropped or \
            forgotten: at a terminal you are asked. Elsewhere, pass --rename or --drop.\n\n\
            Examples:\n  \
            meshstore data generate first --service accounts\n  \
            meshstore data generate roles --manifest manifest.yaml --service accounts\n  \
            meshstore data generate posts --tables src/models --service accounts\n  \
            meshstore data generate email --manifest manifest.yaml \\\n    \
            --rename users.mail=email --service accounts")]
    Generate {
        /// Name of the migration: letters, digits, _ and -
        name: String,
        /// Manifest of the service; the migration changes the collections to match it
        #[arg(long, value_name = "FILE", group = "source")]
        manifest: Option<PathBuf>,
        /// TypeScript file or directory that exports the tables to match; run with Node.js. May be repeated
        #[arg(long, value_name = "PATH", group = "source")]
        tables: Vec<PathBuf>,
        /// Field that is renamed, with its new name; COLLECTION=NAME renames a collection. May be repeated
        #[arg(long = "rename", value_name = "COLLECTION.FIELD=NAME", requires = "source")]
        renames: Vec<String>,
        /// Collection or field that is not declared, and is dropped with its data. May be repeated
        #[arg(long = "drop", value_name = "COLLECTION[.FIELD]", requires = "source")]
        drops: Vec<String>,
        /// Value for documents that lack a newly required field, as JSON or plain text. May be repeated
        #[arg(long = "fill", value_name = "COLLECTION.FIELD=VALUE", requires = "source")]
        fills: Vec<String>,
        #[command(flatten)]
        directory: Directory,
    },
    /// Apply all new migrations, in order
    #[command(after_help = "\
            Others can read and write meanwhile. All documents change at one revision, or none does. If this \
            command is interrupted, the cluster continues the migration by itself.\n\n\
            Examples:\n  \
            meshstore data migrate --dry-run --service accounts\n  \
            meshstore data migrate --service accounts")]
    Migrate {
        #[command(flatten)]
        directory: Directory,
        /// Apply migrations only up to this version
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        mode: migrate::Mode,
    },
    /// Undo the last migration, or all after a version
    #[command(after_help = "\
            The cluster stores with each migration how to undo it, so no files are needed.\n\n\
            Examples:\n  \
            meshstore data rollback --service accounts\n  \
            meshstore data rollback --to 3 --service accounts")]
    Rollback {
        /// Undo all migrations after this version; 0 undoes all [default: only the last one]
        #[arg(long, value_name = "VERSION")]
        to: Option<u64>,
        #[command(flatten)]
        mode: migrate::Mode,
    },
    /// Show all migrations that were started, and those in the directory that were not
    Status {
        #[command(flatten)]
        directory: Directory,
    },
    /// Pause the running migration
    Pause,
    /// Resume the paused migration
    Resume,
    /// Cancel the running migration; all documents stay as they were
    Cancel,
    /// Check that all migrations are applied, all indexes are built, and all documents match their schemas
    #[command(after_help = "\
            Exits with 5 if a check fails.\n\n\
            Examples:\n  \
            meshstore data check --service accounts\n  \
            meshstore data check --manifest manifest.yaml --service accounts")]
    Check {
        #[command(flatten)]
        directory: Directory,
        /// Also check that the collections match this manifest
        #[arg(long, value_name = "FILE")]
        manifest: Option<PathBuf>,
        /// Also check that the collections match the tables of this TypeScript file or directory. May be repeated
        #[arg(long, value_name = "PATH")]
        tables: Vec<PathBuf>,
    },
    /// Find documents that do not match the schemas of their collections
    #[command(after_help = "\
            Exits with 5 if there are any.\n\n\
            Example:\n  \
            meshstore data validate --service accounts")]
    Validate,
    /// Test all new migrations on a copy of the data: apply, undo, and apply again
    #[command(after_help = "\
            The copy is a backup made now, and restored into a temporary node inside this command. The cluster is \
            not changed.\n\n\
            Example:\n  \
            meshstore data test-migration --service accounts")]
    TestMigration {
        #[command(flatten)]
        directory: Directory,
        /// Where to keep the copy temporarily; needs as much space as a node
        #[arg(long, value_name = "DIR", default_value_os_t = std::env::temp_dir())]
        temp_dir: PathBuf,
    },
    /// Print Rust types for all collections that have a schema
    #[command(after_help = "Example:\n  meshstore data rust > src/accounts.rs --service accounts")]
    Rust(Print),
    /// Print TypeScript types for all collections that have a schema
    #[command(after_help = "\
            Examples:\n  \
            meshstore data typescript --service accounts > src/accounts.ts\n  \
            meshstore data typescript --service accounts --check src/accounts.ts")]
    Typescript(Print),
    /// Print Python dataclasses for all collections that have a schema
    #[command(after_help = "\
            Examples:\n  \
            meshstore data python --service accounts > accounts.py\n  \
            meshstore data python --service accounts --check accounts.py")]
    Python(Print),
    /// Show slow queries, unused indexes and growing collections, with suggestions
    Analyze(analyze::Analyze),
    /// Limit how long the documents of a collection are kept
    #[command(subcommand)]
    Retention(retention::Command),
    /// List and read archives of expired documents
    #[command(subcommand)]
    Archive(archive::Command),
}

impl Group {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { service, command } = self;
        let service = service.as_str();
        match command {
            // These work for all services; without --service the caller acts as itself.
            Command::Analyze(analyze) => analyze.run(session, service).await,
            Command::Retention(command) => command.run(session, service).await,
            Command::Archive(command) => command.run(session, service).await,
            _ if service.is_empty() => {
                Err(Failure::usage("name the owner of the collections: pass --service, or set MESHSTORE_SERVICE"))
            }
            Command::Generate { name, manifest, tables, renames, drops, fills, directory } => {
                let request = generate::Request {
                    name: &name,
                    source: generate::Source::of(manifest.as_deref(), &tables),
                    directory: directory.path(),
                    renames: &renames,
                    drops: &drops,
                    fills: &fills,
                };
                generate::run(session, service, &request).await
            }
            Command::Migrate { directory, to, mode } => {
                migrate::up(session, service, directory.existing()?, to, mode).await
            }
            Command::Rollback { to, mode } => migrate::down(session, service, to, mode).await,
            Command::Status { directory } => migrate::status(session, service, directory.existing()?).await,
            Command::Pause => migrate::steer(session, service, meshstore_api::model::migration::Steer::Pause).await,
            Command::Resume => migrate::steer(session, service, meshstore_api::model::migration::Steer::Resume).await,
            Command::Cancel => migrate::steer(session, service, meshstore_api::model::migration::Steer::Cancel).await,
            Command::Check { directory, manifest, tables } => {
                check::run(session, service, directory.existing()?, manifest.as_deref(), &tables).await
            }
            Command::Validate => check::validate(session, service).await,
            Command::TestMigration { directory, temp_dir } => {
                test_migration::run(session, service, directory.existing()?, &temp_dir).await
            }
            Command::Rust(print) => print.run(session, service, Language::Rust).await,
            Command::Typescript(print) => print.run(session, service, Language::TypeScript).await,
            Command::Python(print) => print.run(session, service, Language::Python).await,
        }
    }
}

fn migrations(session: &Session, service: &str) -> Result<Migrations, Failure> {
    Ok(session.plain_client()?.migrations(service))
}
