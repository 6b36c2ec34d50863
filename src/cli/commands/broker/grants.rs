//! `meshstore broker grants`: the access of services to collections, and their requests for it.

use std::time::Duration;

use clap::Subcommand;
use meshstore_client::{AccessRequest, Grant, Permission};
use serde_json::{Value as Json, json};

use super::permission;
use crate::{
    failure::Failure,
    input::{options::duration, paging::Paging},
    output::{self, time},
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(super) enum Command {
    /// List the services that have access to a collection
    #[command(after_help = "Example:\n  meshstore broker grants list shop.orders")]
    List {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// List requests for access that services made in their manifests
    #[command(after_help = "Example:\n  meshstore broker grants pending --owner shop")]
    Pending {
        /// Only requests for collections of this service
        #[arg(long, default_value = "", hide_default_value = true, value_name = "SERVICE")]
        owner: String,
        /// Include denied requests
        #[arg(long)]
        denied: bool,
        #[command(flatten)]
        paging: Paging,
    },
    /// Approve a service's request for access
    #[command(
        after_help = "Examples:\n  meshstore broker grants approve shop.orders analytics\n  meshstore broker grants approve shop.orders analytics --only read --for 24h"
    )]
    Approve {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
        /// Service that requested access
        target: String,
        /// Grant this permission instead of the requested one: read, write or admin
        #[arg(long, value_parser = permission, value_name = "PERMISSION")]
        only: Option<Permission>,
        /// How long the grant is valid, such as 24h [default: until it is revoked]
        #[arg(long = "for", value_name = "TIME", value_parser = duration)]
        ttl: Option<Duration>,
    },
    /// Deny a service's request for access; it stays denied if requested again
    #[command(after_help = "Example:\n  meshstore broker grants deny shop.orders analytics")]
    Deny {
        /// Collection: SERVICE.COLLECTION, or only COLLECTION if it belongs to your service
        collection: String,
        /// Service that requested access
        target: String,
    },
}

impl Command {
    pub(super) async fn run(self, session: &Session, service: &str) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::List { collection, paging } => {
                let documents = session.reader()?.broker(service).collection(collection);
                let columns = ["service", "may", "granted", "by", "valid for", "reason"];
                paging.print(out, &columns, |page| documents.grants(page), grant, grant_row).await
            }
            Self::Pending { owner, denied, paging } => {
                let broker = session.reader()?.broker(service);
                let columns = ["collection", "service", "asks for", "since", "denied by", "reason"];
                let fetch = |page| broker.list_access_requests(&owner, denied, page);
                paging.print(out, &columns, fetch, request, request_row).await
            }
            Self::Approve { collection, target, only, ttl } => {
                let documents = session.writer()?.broker(service).collection(collection);
                out.written(documents.approve(&target, only, ttl).await?)
            }
            Self::Deny { collection, target } => {
                out.written(session.writer()?.broker(service).collection(collection).deny(&target).await?)
            }
        }
    }
}

fn grant(grant: &Grant) -> Json {
    let Grant { collection, service, permission, reason, granted_by, granted_at_ms, ttl_ms } = grant;
    json!({
        "collection": collection, "service": service, "permission": permission.name(), "reason": reason,
        "granted_by": granted_by, "granted_at_ms": granted_at_ms, "ttl_ms": ttl_ms,
    })
}

fn grant_row(grant: &Grant) -> Vec<String> {
    let duration = match grant.ttl_ms {
        0 => "unlimited".into(),
        ms => format!("{} s", ms / 1_000),
    };
    vec![
        output::cell(&grant.service),
        grant.permission.to_string(),
        time(grant.granted_at_ms),
        output::cell(&grant.granted_by),
        duration,
        output::cell(&grant.reason),
    ]
}

fn request(request: &AccessRequest) -> Json {
    let AccessRequest { collection, service, permission, reason, at_ms, denied_by } = request;
    json!({
        "collection": collection, "service": service, "permission": permission.name(), "reason": reason, "at_ms": at_ms,
        "denied_by": denied_by,
    })
}

fn request_row(request: &AccessRequest) -> Vec<String> {
    vec![
        output::cell(&request.collection),
        output::cell(&request.service),
        request.permission.to_string(),
        time(request.at_ms),
        output::cell(&request.denied_by),
        output::cell(&request.reason),
    ]
}
