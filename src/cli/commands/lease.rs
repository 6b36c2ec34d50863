//! `meshstore lease`: grants, renews, revokes and shows leases.

use std::{
    io::{self, IsTerminal},
    time::Duration,
};

use clap::Subcommand;
use meshstore_api::{Error, model::millis};
use meshstore_client::{AttachedKey, Lease, Renewals};
use serde_json::{Value, json};
use tokio::time::Instant;

use crate::{
    failure::{Failure, NOT_FOUND},
    input::{options::duration, paging::Paging},
    output,
    session::Session,
};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a lease, and print its ID
    #[command(after_help = "\
            The lease expires unless it is renewed with `meshstore lease keep-alive`. Keys that are written with \
            --lease ID are deleted when the lease ends.\n\n\
            Examples:\n  \
            meshstore lease grant 30s\n  \
            ID=$(meshstore lease grant 10s)\n  \
            meshstore state put services/a up --lease $ID")]
    Grant {
        /// Time after which the lease expires unless renewed, such as 10s; 1s to 30d
        #[arg(value_name = "TIME", value_parser = duration)]
        ttl: Duration,
        /// ID of the new lease, 1 or more [default: chosen automatically]
        #[arg(long, value_parser = clap::value_parser!(u64).range(1..))]
        id: Option<u64>,
    },
    /// Renew leases for their full TTL; exits with 3 if one has expired
    #[command(after_help = "Examples:\n  meshstore lease keep-alive 7 8\n  meshstore lease keep-alive 7 --forever &")]
    KeepAlive {
        /// IDs of the leases, up to 1,000
        #[arg(required = true)]
        ids: Vec<u64>,
        /// Keep renewing them until interrupted, even through a cluster outage. They then expire on their own
        #[arg(long)]
        forever: bool,
        /// Renew them once, and exit; this is the default
        #[arg(long, conflicts_with = "forever")]
        once: bool,
    },
    /// End a lease, and delete all keys attached to it
    #[command(after_help = "Example:\n  meshstore lease revoke 7")]
    Revoke {
        /// ID of the lease
        id: u64,
    },
    /// Show a lease and the keys attached to it
    #[command(after_help = "Example:\n  meshstore lease show 7")]
    Show {
        /// ID of the lease
        id: u64,
    },
    /// List leases, sorted by ID
    #[command(after_help = "Examples:\n  meshstore lease list\n  meshstore lease list --json")]
    List {
        #[command(flatten)]
        paging: Paging,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Grant { ttl, id } => {
                let id = session.writer()?.leases().grant_only(ttl, id).await?;
                out.print(&json!({ "id": id, "ttl_ms": millis(ttl) }), || id.to_string())
            }
            Self::KeepAlive { ids, forever: true, .. } => tokio::select! {
                failure = keep_alive_forever(session, ids) => Err(failure),
                ended = tokio::signal::ctrl_c() => Ok(ended?),
            },
            Self::KeepAlive { ids, once, .. } => {
                keep_alive(session, ids).await?;
                if !once && !out.json && io::stderr().is_terminal() {
                    out.note("renewed once; --forever continues until you interrupt it");
                }
                Ok(())
            }
            Self::Revoke { id } => out.written(session.writer()?.leases().revoke(id).await?),
            Self::Show { id } => {
                let (lease, keys) = session.reader()?.leases().show(id).await?;
                let mut object = object(&lease);
                if let Value::Object(members) = &mut object {
                    members.insert("keys".into(), keys.iter().map(AttachedKey::to_string).collect());
                }
                out.print(&object, || lines(&lease, &keys))
            }
            Self::List { paging } => {
                let leases = session.reader()?.leases();
                paging.print(out, &["lease", "time", "granted", "by"], |page| leases.list(page), object, row).await
            }
        }
    }
}

/// The delay before a failed renewal is retried.
const RETRY_DELAY: Duration = Duration::from_millis(200);

/// Renews leases every third of the shortest TTL. Returns when one has expired, or on an error that is not transient.
async fn keep_alive_forever(session: &Session, ids: Vec<u64>) -> Failure {
    loop {
        let started = Instant::now();
        let pause = match keep_alive(session, ids.clone()).await {
            Ok(shortest) => shortest / 3,
            // Retrying is safe: leases expire by log time, which does not advance without a leader.
            Err(Failure::Api(error)) if is_transient(&error) => {
                session.out.note(&format!("the renewal has failed, trying again: {error}"));
                RETRY_DELAY
            }
            Err(failure) => return failure,
        };
        tokio::time::sleep_until(started + pause).await;
    }
}

fn is_transient(error: &Error) -> bool {
    matches!(
        error,
        Error::Unavailable { .. }
            | Error::DeadlineExceeded { .. }
            | Error::ResourceExhausted { .. }
            | Error::Unknown(_)
            | Error::SessionExpired { .. }
    )
}

/// Renews leases once. Returns the shortest TTL.
async fn keep_alive(session: &Session, ids: Vec<u64>) -> Result<Duration, Failure> {
    let Renewals { kept: renewed, missing } = session.writer()?.leases().keep_all_alive(ids).await?;
    let json = json!({
        "kept": renewed.iter().map(|(id, ttl_ms)| json!({ "id": id, "ttl_ms": ttl_ms })).collect::<Vec<_>>(),
        "missing": missing,
    });
    session.out.print(&json, || {
        let renewed = renewed.iter().map(|(id, ttl_ms)| format!("lease {id} now ends in {ttl_ms} ms"));
        let missing = missing.iter().map(|id| format!("lease not found: {id}"));
        renewed.chain(missing).collect::<Vec<_>>().join("\n")
    })?;
    let shortest = renewed.iter().map(|(_, ttl_ms)| *ttl_ms).min().filter(|_| missing.is_empty());
    shortest.map(Duration::from_millis).ok_or(Failure::Exit(NOT_FOUND))
}

fn object(lease: &Lease) -> Value {
    json!({
        "id": lease.id, "ttl_ms": lease.ttl_ms, "remaining_ms": lease.remaining_ms, "principal": lease.principal,
        "granted_at_ms": lease.granted_at_ms, "kept_at_ms": lease.kept_at_ms,
        "create_revision": lease.create_revision, "mod_revision": lease.mod_revision, "version": lease.version,
    })
}

fn ttl_text(lease: &Lease) -> String {
    format!("{} ms, {} ms left", lease.ttl_ms, lease.remaining_ms)
}

fn lines(lease: &Lease, keys: &[AttachedKey]) -> String {
    let mut lines = vec![
        ("lease", lease.id.to_string()),
        ("time", ttl_text(lease)),
        ("granted", format!("{} (revision {})", output::time(lease.granted_at_ms), lease.create_revision)),
        ("kept", format!("{} (revision {})", output::time(lease.kept_at_ms), lease.mod_revision)),
        ("by", lease.principal.clone()),
    ];
    lines.extend(keys.iter().map(|key| ("attached", key.to_string())));
    output::fields(&lines)
}

fn row(lease: &Lease) -> Vec<String> {
    let owner = output::cell(&lease.principal);
    vec![lease.id.to_string(), ttl_text(lease), output::time(lease.granted_at_ms), owner]
}
