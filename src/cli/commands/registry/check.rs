//! `meshstore registry check`: checks a contract file offline. It runs an in-memory registry, so the results match a
//! cluster's.

use clap::Args;
use meshstore_api::Error;
use meshstore_client::repositories::{Compatibility, ContractAction, Push, Registry, Settings, StorageBackend};
use meshstore_embedded::Memory;

use super::{exact::Exact, parse_variant, read_contract, render};
use crate::{failure::Failure, output::Output};

#[derive(Args, Debug)]
pub(super) struct Check {
    /// File with the contract; - is standard input
    file: String,
    /// File with the earlier contract, to find changes that break consumers; - is standard input [default: only check
    /// FILE against the standard]
    #[arg(long, value_name = "FILE")]
    against: Option<String>,
    /// Which changes are refused: backward, forward, full or none; see `registry compatibility --help`
    #[arg(long, value_parser = parse_variant::<Compatibility>, default_value = "backward", value_name = "MODE")]
    compatibility: Compatibility,
    /// Accept changes that break consumers, if the file has a new major version
    #[arg(long)]
    allow_breaking: bool,
    /// Refuse contracts that get recommendations, such as for a missing owner
    #[arg(long)]
    refuse_findings: bool,
}

impl Check {
    pub(super) async fn run(self, out: &Output) -> Result<(), Failure> {
        let Self { file, against, compatibility, allow_breaking, refuse_findings } = self;
        if file == "-" && against.as_deref() == Some("-") {
            return Err(Failure::usage("only one of FILE and --against can be standard input"));
        }
        let registry = Registry::new(Exact(Memory::new()?));
        let contracts = registry.contracts();
        let contract = read_contract(&file)?;
        let before = match against {
            None => None,
            Some(before) => {
                let with_file = |error: Error| Failure::WithMessage {
                    message: format!("{before} (the earlier contract): {error}"),
                    error,
                };
                let pushed = contracts.push(&read_contract(&before)?, Push::default()).await.map_err(with_file)?;
                contracts.act(&pushed.id, ContractAction::SetCompatibility(compatibility)).await?;
                Some(pushed.id)
            }
        };
        contracts.set_settings(Settings { refuse_findings, ..Settings::default() }.into()).await?;
        let checked = contracts.push(&contract, Push { allow_breaking, dry_run: true, ..Push::default() }).await?;
        match before.filter(|before| *before != checked.id) {
            Some(before) => Err(Failure::Api(Error::Refused(format!(
                "the ID has changed from {before} to {}: that makes it another contract, and consumers of the old one lose it",
                checked.id
            )))),
            None => render::checked(out, &checked),
        }
    }
}
