//! `meshstore registry`: manages data contracts, their versions, and related items such as validations and issues.

mod check;
mod exact;
mod item;
mod lifecycle;
mod paging;
mod render;
mod yaml;

use clap::{Args, Subcommand};
use meshstore_api::limits;
use meshstore_client::repositories::{
    Bump, Compatibility, Contract, ContractFilter, ContractStatus, Defaults, Push, PushMode, Registry, SchemaFilter,
    SettingsChange, StorageBackend,
};

use self::paging::OffsetPaging;
use crate::{failure::Failure, input, output::Output, session::Session};

/// The most contracts that a search returns.
const MAX_HITS: u32 = 100;
/// How many contracts a search shows on a terminal by default.
const TERMINAL_HITS: u32 = 20;

/// The options of all commands on the registry.
#[derive(Args, Debug)]
#[command(subcommand_value_name = "COMMAND")]
pub(crate) struct Group {
    /// Make changes under this name, such as ada or service/billing; with TLS any name but yours needs `admin
    /// registry` [default: your own name]
    #[arg(long, global = true, default_value = "", hide_default_value = true, value_name = "WHO")]
    by: String,
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Create a contract, or its next version, from a file
    #[command(
        after_help = "FILE is YAML or JSON in the Open Data Contract Standard, v2.2 to v3.2. Without --bump it must contain the new version. Changes that break consumers are refused, and the error lists them.\n\nExamples:\n  meshstore registry push orders.odcs.yaml\n  meshstore registry push orders.odcs.yaml --bump minor --notes 'totals'\n  meshstore registry push orders.odcs.yaml --dry-run"
    )]
    Push(PushCommand),
    /// Check a file as `push` would, without a cluster; for build pipelines
    #[command(
        after_help = "Exits with 2 if the file breaks the standard. Exits with 5 if it breaks consumers of the earlier contract, or has the same version with other content.\n\nExamples:\n  meshstore registry check orders.odcs.yaml\n  git show main:orders.odcs.yaml \\\n    | meshstore registry check orders.odcs.yaml --against -"
    )]
    Check(check::Check),
    /// Print a contract as a file, in YAML
    #[command(
        after_help = "Examples:\n  meshstore registry pull orders > orders.odcs.yaml\n  meshstore registry pull orders --version 1.0.0"
    )]
    Pull {
        /// Id of the contract
        id: String,
        /// Version to print [default: the current one]
        #[arg(long)]
        version: Option<String>,
    },
    /// Show the status, review and schemas of a contract
    Show {
        /// Id of the contract
        id: String,
    },
    /// List contracts, last changed first
    #[command(
        after_help = "Examples:\n  meshstore registry list --status active --owner sales\n  meshstore registry list --schema orders --pii true"
    )]
    List {
        #[command(flatten)]
        args: FilterArgs,
        #[command(flatten)]
        paging: OffsetPaging,
    },
    /// Find contracts that contain any of the words, best matches first
    #[command(
        after_help = "Examples:\n  meshstore registry search customer orders\n  meshstore registry search '\"vacation hours\" -archive' --status active"
    )]
    Search {
        /// Words to find, in any of their forms. Write phrases in double quotes, and a minus in front of words that
        /// must not occur
        #[arg(required = true, allow_hyphen_values = true)]
        words: Vec<String>,
        #[command(flatten)]
        args: FilterArgs,
        /// Maximum number of contracts, up to 100 [default: all; 20 in a table on a terminal]
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=i64::from(MAX_HITS)))]
        limit: Option<u32>,
    },
    /// List the versions of a contract, newest first
    Versions {
        /// Id of the contract
        id: String,
        #[command(flatten)]
        paging: OffsetPaging,
    },
    /// Show the differences between two versions of a contract, and which of them break consumers
    #[command(
        after_help = "Examples:\n  meshstore registry diff orders\n  meshstore registry diff orders 1.0.0\n  meshstore registry diff orders 1.0.0 2.0.0"
    )]
    Diff {
        /// Id of the contract
        id: String,
        /// Earlier version [default: the last one that was active, or else the first; never a rejected one]
        from: Option<String>,
        /// Later version [default: the current one]
        #[arg(default_value = "", hide_default_value = true)]
        to: String,
    },
    /// List the schemas that contracts describe
    #[command(
        after_help = "Examples:\n  meshstore registry schemas --field email\n  meshstore registry schemas --pii true"
    )]
    Schemas(Schemas),
    #[command(flatten)]
    Act(lifecycle::Command),
    /// Show statistics of the validations of a contract
    Stats {
        /// Id of the contract
        id: String,
        /// Count validations since midnight (UTC) this many days ago, up to 365
        #[arg(long, value_name = "N", default_value_t = 30)]
        days: u32,
    },
    /// Manage validations, runs, issues, comments and approvals of contracts
    #[command(subcommand)]
    Item(item::Command),
    /// Show the settings of the registry, or change those that you pass
    Settings {
        /// Refuse a contract if another one has the same name
        #[arg(long, value_name = "BOOL")]
        unique_names: Option<bool>,
        /// Refuse contracts that get recommendations, such as for a missing owner
        #[arg(long, value_name = "BOOL")]
        refuse_findings: Option<bool>,
        /// Which changes are refused for new contracts, and for existing ones without a mode of their own: backward,
        /// forward, full or none; see `registry compatibility --help`
        #[arg(long, value_parser = parse_variant::<Compatibility>, value_name = "MODE")]
        compatibility: Option<Compatibility>,
    },
}

#[derive(Args, Debug)]
struct PushCommand {
    /// File with the contract; - is standard input
    file: String,
    /// Derive the new version from the current one, whatever version the file has
    #[arg(long, value_parser = parse_variant::<Bump>, value_name = "patch|minor|major")]
    bump: Option<Bump>,
    /// Description of what has changed
    #[arg(long, default_value = "", hide_default_value = true)]
    notes: String,
    /// Accept changes that break consumers; these need a new major version
    #[arg(long)]
    allow_breaking: bool,
    /// Refuse to push if the contract exists already
    #[arg(long, conflicts_with = "update")]
    create: bool,
    /// Refuse to push if the contract does not exist yet
    #[arg(long)]
    update: bool,
    /// Only show what would be done
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args, Debug)]
struct Schemas {
    /// List only schemas whose name contains this text, in any letter case
    #[arg(long)]
    name: Option<String>,
    /// List only schemas whose physical name contains this text, in any letter case
    #[arg(long, value_name = "NAME")]
    physical_name: Option<String>,
    /// List only schemas with a field of exactly this name
    #[arg(long, value_name = "NAME")]
    field: Option<String>,
    /// List only schemas with personal data (true) or without (false)
    #[arg(long, value_name = "BOOL")]
    pii: Option<bool>,
    /// List only schemas of this contract
    #[arg(long, value_name = "ID")]
    contract: Option<String>,
    #[command(flatten)]
    paging: OffsetPaging,
    /// First rebuild the catalog of schemas from the contracts
    #[arg(long)]
    rebuild: bool,
}

/// The options that select contracts.
#[derive(Args, Debug)]
struct FilterArgs {
    /// Only contracts with this status: proposed, draft, pending_review, active, deprecated or retired
    #[arg(long, value_parser = parse_variant::<ContractStatus>)]
    status: Option<ContractStatus>,
    /// Only contracts of this team
    #[arg(long, value_name = "TEAM")]
    owner: Option<String>,
    /// Only contracts that describe a schema of this name
    #[arg(long, value_name = "NAME")]
    schema: Option<String>,
    /// Only contracts with personal data (true) or without (false)
    #[arg(long, value_name = "BOOL")]
    pii: Option<bool>,
}

impl FilterArgs {
    fn filter(self) -> ContractFilter {
        let Self { status, owner, schema: schema_name, pii: has_pii } = self;
        ContractFilter { status, schema_name, owner, has_pii }
    }
}

/// Parses the name of an enum variant, ignoring case.
fn parse_variant<T: serde::de::DeserializeOwned>(text: &str) -> Result<T, String> {
    let word = text.trim().to_lowercase().replace([' ', '-'], "_");
    serde_json::from_value(word.into()).map_err(|error| {
        let message = error.to_string();
        message
            .split_once("expected ")
            .map_or_else(|| message.clone(), |(_, all)| format!("must be {}", all.replace('`', "")))
    })
}

impl Group {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { by, command } = self;
        let out = &session.out;
        let reader = || Ok::<_, Failure>(Registry::new(exact::Exact(session.reader()?)));
        let writer = || Ok::<_, Failure>(Registry::new(exact::Exact(session.writer()?)).acting_as(by.clone()));
        match command {
            Command::Push(push) => push.run(out, &writer()?).await,
            Command::Pull { id, version } => pull(out, &reader()?, &id, version.as_deref()).await,
            Command::Show { id } => render::contract(out, &existing(&reader()?, &id).await?),
            Command::List { args, paging } => {
                let (found, total) = paging.reader(session)?.contracts().list(args.filter(), paging.part()).await?;
                paging.print(out, &render::CONTRACTS, render::contracts(&found), total)
            }
            Command::Search { words, args, limit } => {
                let limit = limit.or(out.is_text_on_terminal().then_some(TERMINAL_HITS));
                let hits =
                    reader()?.contracts().search(&words.join(" "), args.filter(), limit.unwrap_or(MAX_HITS)).await?;
                if limit.is_none() && hits.len() >= MAX_HITS as usize {
                    return Err(Failure::Unmet(format!(
                        "{MAX_HITS} or more contracts match: narrow the search, or pass --limit for the best"
                    )));
                }
                render::hits(out, &hits)
            }
            Command::Versions { id, paging } => {
                existing(&reader()?, &id).await?;
                let (found, total) = paging.reader(session)?.contracts().list_versions(&id, paging.part()).await?;
                paging.print(out, &render::VERSIONS, render::versions(&found), total)
            }
            Command::Diff { id, from, to } => {
                let registry = reader()?;
                let from = match from {
                    Some(from) => from,
                    None => baseline(&registry, &id).await?,
                };
                render::difference(out, &registry.contracts().diff(&id, &from, &to).await?)
            }
            Command::Schemas(schemas) => {
                if schemas.rebuild {
                    writer()?.schema_catalog().rebuild_catalog().await?;
                }
                let Schemas {
                    name, physical_name, field: field_name, pii: has_pii, contract: contract_id, paging, ..
                } = schemas;
                let filter = SchemaFilter { name, physical_name, field_name, has_pii, contract_id };
                let (found, total) =
                    paging.reader(session)?.schema_catalog().find_schemas(filter, paging.part()).await?;
                paging.print(out, &render::SCHEMAS, render::schemas(&found), total)
            }
            Command::Act(command) => {
                let (id, action) = command.action();
                render::contract(out, &writer()?.contracts().act(&id, action).await?)
            }
            Command::Stats { id, days } => {
                existing(&reader()?, &id).await?;
                render::statistics(out, &reader()?.validations().get_stats(&id, days).await?)
            }
            Command::Item(command) => command.run(session, &by).await,
            Command::Check(check) => check.run(out).await,
            Command::Settings { unique_names, refuse_findings, compatibility } => {
                if unique_names.is_some() || refuse_findings.is_some() {
                    writer()?.contracts().set_settings(SettingsChange { unique_names, refuse_findings }).await?;
                }
                if let Some(compatibility) = compatibility {
                    writer()?.set_defaults(Defaults { compatibility }).await?;
                }
                let registry = reader()?;
                render::settings(out, &registry.contracts().settings().await?, &registry.defaults().await?)
            }
        }
    }
}

/// Reads the file with a contract; `-` is standard input.
fn read_contract(file: &str) -> Result<String, Failure> {
    input::file_text(file, limits::VALUE_BYTES)
}

impl PushCommand {
    async fn run(self, out: &Output, registry: &Registry) -> Result<(), Failure> {
        let Self { file, bump, notes, allow_breaking, create, update, dry_run } = self;
        let contract = read_contract(&file)?;
        let mode = match (create, update) {
            (true, _) => PushMode::Create,
            (_, true) => PushMode::Update,
            _ => PushMode::Any,
        };
        let pushed = registry.contracts().push(&contract, Push { mode, bump, notes, allow_breaking, dry_run }).await?;
        render::pushed(out, &pushed, dry_run)
    }
}

async fn existing(registry: &Registry, id: &str) -> Result<Contract, Failure> {
    let missing = || meshstore_api::Error::NotFound { kind: meshstore_api::model::kind::CONTRACT, name: id.into() };
    Ok(registry.contracts().get(id).await?.ok_or_else(missing)?)
}

/// The version with which reviewers compare a contract. Errors: `Unmet` if there is none.
async fn baseline(registry: &Registry, id: &str) -> Result<String, Failure> {
    let Contract { baseline, .. } = existing(registry, id).await?;
    if baseline.is_empty() {
        let advice = "read all of it with `meshstore registry pull`, or name the earlier version";
        return Err(Failure::Unmet(format!("the contract {id} has no accepted version to compare with: {advice}")));
    }
    Ok(baseline)
}

async fn pull(out: &Output, registry: &Registry, id: &str, version: Option<&str>) -> Result<(), Failure> {
    let document = match version {
        None => existing(registry, id).await?.document,
        Some(version) => {
            let name = format!("{id}@{version}");
            let missing =
                || meshstore_api::Error::NotFound { kind: meshstore_api::model::kind::CONTRACT_VERSION, name };
            registry.contracts().get_version(id, version).await?.ok_or_else(missing)?.document
        }
    };
    if out.json {
        return out.line(&document.to_string());
    }
    // The file is pushed again, so its text must not be escaped.
    out.raw(format!("{}\n", yaml::render(&document)?.trim_end()).as_bytes())
}
