//! `meshstore registry set-status`, `submit`, `approve`, `reject`, `deprecate`, `compatibility`, `rollback` and `delete`.

use clap::Subcommand;
use meshstore_client::repositories::{Compatibility, ContractAction, ContractStatus};

use super::parse_variant;

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// Change the status of a contract
    #[command(
        after_help = "A proposed contract can become draft, active or deprecated, a draft active or deprecated, an active one deprecated, and a deprecated one retired. Whoever submitted a contract for review can withdraw it by making it a draft again.\n\nExample:\n  meshstore registry set-status orders active"
    )]
    SetStatus {
        /// Id of the contract
        id: String,
        /// New status: proposed, draft, active, deprecated or retired
        #[arg(value_parser = parse_variant::<ContractStatus>)]
        status: ContractStatus,
    },
    /// Submit a draft for review
    #[command(
        after_help = "Example:\n  meshstore registry submit orders --to linus,grace --to 'sales team' \\\n    --message 'new totals'\n\nWhoever submitted it can withdraw it:\n  meshstore registry set-status orders draft"
    )]
    Submit {
        /// Id of the contract
        id: String,
        /// Who may approve it: persons, or the team of the contract. Separate several by commas, or repeat --to
        #[arg(long = "to", required = true, value_name = "WHO")]
        reviewers: Vec<String>,
        /// Message to the reviewers
        #[arg(long, default_value = "", hide_default_value = true)]
        message: String,
    },
    /// Approve a contract that is under review, which makes it active
    #[command(
        after_help = "Examples:\n  meshstore registry diff orders\n  meshstore registry approve orders --version 1.1.0"
    )]
    Approve {
        /// Id of the contract
        id: String,
        /// Version that you have read; required if more than one version was ever submitted
        #[arg(long, default_value = "", hide_default_value = true)]
        version: String,
        /// Comment for the author
        #[arg(long, default_value = "", hide_default_value = true)]
        feedback: String,
    },
    /// Reject a contract that is under review, which makes it a draft again
    Reject {
        /// Id of the contract
        id: String,
        /// Version that you have read; required if more than one version was ever submitted
        #[arg(long, default_value = "", hide_default_value = true)]
        version: String,
        /// Reason for the rejection
        #[arg(long)]
        feedback: String,
    },
    /// Mark a contract as deprecated
    #[command(
        after_help = "Example:\n  meshstore registry deprecate orders --reason 'sums are wrong' \\\n    --replacement orders-2"
    )]
    Deprecate {
        /// Id of the contract
        id: String,
        /// Reason, shown with the contract
        #[arg(long)]
        reason: String,
        /// Id of an active contract to use instead
        #[arg(long, default_value = "", hide_default_value = true, value_name = "ID")]
        replacement: String,
    },
    /// Set which changes of a contract are refused
    Compatibility {
        /// Id of the contract
        id: String,
        /// backward refuses changes that make valid data invalid, or remove something that is read; forward refuses those
        /// after which programs that know only the old contract cannot read the data; full refuses both, none nothing
        #[arg(value_parser = parse_variant::<Compatibility>)]
        mode: Compatibility,
    },
    /// Restore an earlier version of a contract, as a new version
    #[command(after_help = "Example:\n  meshstore registry rollback orders 1.0.0 --reason 'sums were right'")]
    Rollback {
        /// Id of the contract
        id: String,
        /// Version to restore
        version: String,
        /// Reason for the change
        #[arg(long)]
        reason: String,
    },
    /// Retire a contract, whatever its status is, and free its name
    Delete {
        /// Id of the contract
        id: String,
    },
}

impl Command {
    pub(super) fn action(self) -> (String, ContractAction) {
        match self {
            Self::SetStatus { id, status } => (id, ContractAction::SetStatus(status)),
            Self::Submit { id, reviewers, message } => (id, ContractAction::Submit { reviewers, message }),
            Self::Approve { id, version, feedback } => (id, ContractAction::Approve { version, feedback }),
            Self::Reject { id, version, feedback } => (id, ContractAction::Reject { version, feedback }),
            Self::Deprecate { id, reason, replacement } => (id, ContractAction::Deprecate { reason, replacement }),
            Self::Compatibility { id, mode } => (id, ContractAction::SetCompatibility(mode)),
            Self::Rollback { id, version, reason } => (id, ContractAction::RollBack { version, reason }),
            Self::Delete { id } => (id, ContractAction::Delete),
        }
    }
}
