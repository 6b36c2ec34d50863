//! The contract registry, a schema registry: data contracts in the format of the Open Data Contract Standard (ODCS), their
//! versions, and what teams record about them.
//!
//! The registry has no storage of its own. It stores documents in collections of the service `registry`, through the
//! same functions as the calls of the data broker. So lists, totals, unique names and full-text search are implemented
//! only once, and the registry's content can be queried like any other documents. Each call is one transaction over
//! several collections, so a contract, its version, the catalog of its schemas and the search index always agree
//! ([`store::UnitOfWork`]).
//!
//! There are few calls, and they take JSON (`model::registry`), because a contract is a document whose members a standard
//! defines. The typed repositories in `meshstore_client::repositories` are built on them.
//!
//! [`contract`] creates and updates contracts, [`action`] has the other actions on them, and [`review`] the decisions of
//! reviewers. [`odcs`] checks contracts against the standard, [`compare`] finds breaking changes, and [`catalog`] lists schemas.
//! [`entry`] has everything that is kept alongside contracts, and [`read`] serves queries. [`exact`] reads and writes JSON without
//! rounding numbers.

pub mod action;
mod catalog;
mod compare;
pub mod contract;
pub mod entry;
pub mod exact;
pub mod odcs;
pub mod read;
mod review;
mod store;
mod version;

use meshstore_api::{Error, model::registry::Repository};

pub use self::{catalog::rebuild, store::prepare};

/// The service that owns the registry's collections.
const SERVICE: &str = "registry";

/// Caller, time and id for a call, stamped by the node that receives it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Stamp {
    /// The time in milliseconds since 1970.
    pub now_ms: u64,
    /// The id of whatever the call creates.
    pub id: String,
    /// The caller.
    pub by: String,
}

impl Stamp {
    /// Makes a stamp. The id consists of the time and a random number.
    pub fn from_parts(now_ms: u64, random: u128, by: String) -> Self {
        Self { now_ms, id: ulid::Ulid::from_parts(now_ms, random).to_string(), by }
    }
}

/// The error for a missing item.
fn missing(repository: Repository, id: &str) -> Error {
    use meshstore_api::model::kind;
    let kind = match repository {
        Repository::Contracts => kind::CONTRACT,
        Repository::Versions => kind::CONTRACT_VERSION,
        Repository::Schemas => kind::CONTRACT_SCHEMA,
        Repository::Validations => kind::VALIDATION,
        Repository::Runs => kind::RUN,
        Repository::Issues => kind::ISSUE,
        Repository::Comments => kind::COMMENT,
        Repository::Approvals => kind::APPROVAL_REQUEST,
    };
    Error::NotFound { kind, name: id.into() }
}
