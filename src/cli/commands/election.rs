//! `meshstore election`: leader election. An election is a lock whose holder publishes a value.

use clap::Subcommand;
use meshstore_client::Holder;
use serde_json::{Value, json};

use super::lock::{ENVIRONMENT_HELP, LockArgs};
use crate::{failure::Failure, output, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Become a candidate, and run a command while elected leader
    #[command(after_help = format!("{ENVIRONMENT_HELP}\n\nExample:\n  meshstore election campaign scheduler host-7 --wait 1h -- ./scheduler"))]
    Campaign {
        /// Name of the election, up to 255 bytes; locks use the same names
        name: String,
        /// Value that others see while this candidate leads, up to 56 KiB
        value: String,
        #[command(flatten)]
        args: LockArgs,
    },
    /// Show the leader, or the holder of a lock; exits with 3 if there is none
    #[command(after_help = "Example:\n  meshstore election leader scheduler")]
    Leader {
        /// Name of the election or lock
        name: String,
    },
    /// Print the leader now and after each change, one line each
    #[command(
        after_help = "Examples:\n  meshstore election observe scheduler\n  meshstore election observe scheduler --count 1 --json"
    )]
    Observe {
        /// Name of the election or lock
        name: String,
        /// Exit after N lines
        #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
        count: Option<u64>,
    },
    /// Remove the leader or a candidate, by ending its lease
    #[command(after_help = "Example:\n  meshstore election resign scheduler --of 7")]
    Resign {
        /// Name of the election or lock
        name: String,
        /// ID of the lease, as shown by `meshstore election leader`
        #[arg(long, value_name = "LEASE")]
        of: u64,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        let out = &session.out;
        match self {
            Self::Campaign { name, value, args } => {
                let candidate = session.writer()?.election(&name).with_ttl(args.ttl).candidate(value);
                args.run(out, candidate, &format!("the election {name}")).await
            }
            Self::Leader { name } => {
                let (holder, waiting) = session.reader()?.lock(&name).show().await?;
                let mut json = object(holder.as_ref());
                if let Value::Object(members) = &mut json {
                    members.insert("waiting".into(), waiting.into());
                }
                out.print(&json, || lines(holder.as_ref(), waiting))?;
                if holder.is_some() { Ok(()) } else { Err(Failure::Exit(crate::failure::NOT_FOUND)) }
            }
            Self::Observe { name, count } => {
                let mut observer = session.reader()?.election(&name).observe();
                let mut left = count;
                while left != Some(0) {
                    let holder = observer.next().await?;
                    out.print(&object(holder.as_ref()), || line(holder.as_ref()))?;
                    left = left.map(|left| left - 1);
                }
                Ok(())
            }
            Self::Resign { name, of } => out.written(session.writer()?.election(&name).resign(of).await?),
        }
    }
}

fn object(holder: Option<&Holder>) -> Value {
    let Some(Holder { token, lease, principal, value, since_ms }) = holder else { return json!({ "token": null }) };
    let mut object = serde_json::Map::new();
    object.insert("token".into(), (*token).into());
    object.insert("lease".into(), (*lease).into());
    object.insert("principal".into(), principal.as_str().into());
    object.insert("held_at_ms".into(), (*since_ms).into());
    output::put_bytes(&mut object, "value", value);
    Value::Object(object)
}

fn lines(holder: Option<&Holder>, waiting: u64) -> String {
    let Some(Holder { token, lease, principal, value, since_ms }) = holder else {
        return format!("nobody ({waiting} waiting)");
    };
    output::fields(&[
        ("value", output::display_bytes(value)),
        ("token", token.to_string()),
        ("lease", lease.to_string()),
        ("by", principal.to_owned()),
        ("since", output::time(*since_ms)),
        ("waiting", waiting.to_string()),
    ])
}

fn line(holder: Option<&Holder>) -> String {
    match holder {
        None => "nobody".into(),
        Some(Holder { token, value, .. }) => format!("token {token}: {}", output::cell(&output::display_bytes(value))),
    }
}
