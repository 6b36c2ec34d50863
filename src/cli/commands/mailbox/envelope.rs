//! The envelope of a message: the options that set it.

use std::time::Duration;

use clap::Args;
use meshstore_client::mailbox::Mail;

use crate::input::options::duration;

/// What can be set at each hop.
#[derive(Args, Debug)]
pub(super) struct HopArgs {
    /// Set a header; can be repeated
    #[arg(long = "header", value_name = "NAME=VALUE", value_parser = parse_header)]
    headers: Vec<Header>,
    /// Do not deliver the message for this long, such as 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    delay: Option<Duration>,
}

/// What the first sender sets.
#[derive(Args, Debug)]
pub(super) struct EnvelopeArgs {
    #[command(flatten)]
    hop: HopArgs,
    /// Sender of the content, as whom you must be allowed to send [default: --from, once the message has a destination or is relayed]
    #[arg(long, value_name = "NODE")]
    origin: Option<String>,
    /// Final receiver, for those who relay the message
    #[arg(long, value_name = "NODE")]
    destination: Option<String>,
    /// Make the message a dead letter if it is relayed more often [default with --destination: 64]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    hop_limit: Option<u32>,
    /// Delete the message after this time, wherever it is by then, such as 5m
    #[arg(long, value_name = "TIME", value_parser = time_to_live)]
    ttl: Option<Duration>,
    /// Mailbox to which replies should go
    #[arg(long, value_name = "MAILBOX")]
    reply_to: Option<String>,
    /// Id that relates a reply to its request
    #[arg(long, value_name = "ID")]
    correlation_id: Option<String>,
    /// Deliver the messages with this key one at a time, in order
    #[arg(long, value_name = "KEY")]
    ordering_key: Option<String>,
}

#[derive(Clone, Debug)]
struct Header {
    name: String,
    value: String,
}

fn parse_header(text: &str) -> Result<Header, &'static str> {
    let (name, value) = text.split_once('=').ok_or("must be a name, an equals sign and a value")?;
    Ok(Header { name: name.into(), value: value.into() })
}

fn time_to_live(text: &str) -> Result<Duration, String> {
    match duration(text)? {
        Duration::ZERO => Err("must be at least 1ms; omit it for a message that does not expire".into()),
        ttl => Ok(ttl),
    }
}

impl HopArgs {
    pub(super) fn apply_to(&self, mut mail: Mail) -> Mail {
        mail.message.envelope.headers.extend(self.headers.iter().cloned().map(|Header { name, value }| (name, value)));
        mail.with_delay(self.delay.unwrap_or_default())
    }
}

impl EnvelopeArgs {
    pub(super) fn apply_to(self, mut mail: Mail) -> Mail {
        let Self { hop, origin, destination, hop_limit, ttl, reply_to, correlation_id, ordering_key } = self;
        mail.message.envelope.origin = origin.unwrap_or_default();
        if let Some(ttl) = ttl {
            mail = mail.with_ttl(ttl);
        }
        hop.apply_to(mail)
            .with_destination(destination.unwrap_or_default())
            .with_hop_limit(hop_limit.unwrap_or_default())
            .with_reply_to(reply_to.unwrap_or_default())
            .with_correlation_id(correlation_id.unwrap_or_default())
            .with_ordering_key(ordering_key.unwrap_or_default())
    }
}
