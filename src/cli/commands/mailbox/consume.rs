//! The consumer commands: receive, ack, relay, nack and extend. A claim is written as `ID:TOKEN`.

use std::{thread, time::Duration};

use clap::Args;
use meshstore_api::{
    Error, limits,
    model::{kind, millis},
};
use meshstore_client::{
    Delivery, Message,
    mailbox::{self, Claim, Envelope, Mail, MailTransaction},
};
use serde_json::{Value, json};
use tokio::sync::oneshot;

use super::envelope::HopArgs;
use crate::{
    commands::message,
    failure::Failure,
    input::{
        self,
        options::{TransactionArgs, duration},
    },
    output::{self, Output},
    session::Session,
    signals::Signals,
};

#[derive(Args, Debug)]
pub(crate) struct Receive {
    /// Name of the receiver
    mailbox: String,
    /// Maximum number of messages, up to 1000
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=1000))]
    max: u32,
    /// Wait this long for a message, such as 10s [default: do not wait]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    wait: Option<Duration>,
    /// How long the claims last, 100ms to 12h [default: as the mailbox says]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    claim: Option<Duration>,
    /// End the claims when this lease ends, too
    #[arg(long, value_name = "ID")]
    lease: Option<u64>,
    /// Acknowledge the messages once they are printed
    #[arg(long)]
    ack: bool,
}

#[derive(Args, Debug)]
pub(crate) struct Claims {
    /// Name of the receiver
    mailbox: String,
    /// The claims, as printed by `receive`
    #[arg(value_name = "ID:TOKEN", required = true, value_parser = parse_claim)]
    claims: Vec<Claim>,
}

#[derive(Args, Debug)]
pub(crate) struct Ack {
    #[command(flatten)]
    claims: Claims,
    /// Also send this reply to the message: text, @FILE, or - for standard input
    #[arg(long, value_name = "CONTENT", allow_hyphen_values = true)]
    reply: Option<String>,
    #[command(flatten)]
    pub(crate) transaction_args: TransactionArgs,
}

#[derive(Args, Debug)]
pub(crate) struct Relay {
    #[command(flatten)]
    claims: Claims,
    /// Next receiver
    #[arg(long, value_name = "NODE")]
    to: String,
    #[command(flatten)]
    hop: HopArgs,
    #[command(flatten)]
    pub(crate) transaction_args: TransactionArgs,
}

#[derive(Args, Debug)]
pub(crate) struct Nack {
    #[command(flatten)]
    claims: Claims,
    /// Do not deliver the messages for this long, such as 30s
    #[arg(long, value_name = "TIME", value_parser = duration)]
    delay: Option<Duration>,
    /// Dead-letter them immediately
    #[arg(long, conflicts_with = "delay")]
    dead_letter: bool,
    /// Reason, shown with those that become dead letters
    #[arg(long, value_name = "TEXT")]
    reason: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Extend {
    #[command(flatten)]
    claims: Claims,
    /// How long the claims last from now on, 100ms to 12h [default: as the mailbox says]
    #[arg(long, value_name = "TIME", value_parser = duration)]
    claim: Option<Duration>,
}

fn parse_claim(text: &str) -> Result<Claim, &'static str> {
    let claim = text.rsplit_once(':').and_then(|(id, token)| Some(Claim { id: id.into(), token: token.parse().ok()? }));
    claim.ok_or("must be the id of a message, a colon, and the token that `receive` has printed")
}

fn claim_text(delivery: &Delivery) -> String {
    let Claim { id, token } = delivery.claim();
    format!("{id}:{token}")
}

impl Receive {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let mut mailbox = session.writer()?.mailbox(self.mailbox).with_lease(self.lease.unwrap_or_default());
        if let Some(claim_time) = self.claim {
            mailbox = mailbox.with_claim_time(claim_time);
        }
        let mut signals = Signals::listen()?;
        // An interrupted call releases any messages it may have claimed; closing the session waits for that.
        let deliveries = signals.interrupt(mailbox.receive(self.max, self.wait.unwrap_or_default())).await??;
        if deliveries.is_empty() {
            return Err(
                Error::NotFound { kind: kind::MESSAGE, name: format!("none is ready for {}", mailbox.name()) }.into()
            );
        }
        let printing = print_in_thread(Output::chosen(&session.options), deliveries.clone());
        if let Err(failure) = signals.interrupt(printing).await.flatten() {
            mailbox.release_in_background(deliveries.iter().map(Delivery::claim).collect());
            return Err(failure);
        }
        if self.ack {
            signals.interrupt(mailbox.ack(deliveries.iter().map(Delivery::claim))).await??;
        }
        Ok(())
    }
}

/// Prints in a thread of its own, so that a signal is noticed while a full pipe blocks the output.
async fn print_in_thread(out: Output, deliveries: Vec<Delivery>) -> Result<(), Failure> {
    let (sender, printed) = oneshot::channel();
    thread::Builder::new().spawn(move || {
        let items: Vec<Value> = deliveries.iter().map(object).collect();
        let as_text = || deliveries.iter().map(text).collect::<Vec<_>>().join("\n\n");
        // After a signal the receiver is gone, so sending may fail.
        let _ = sender.send(out.print(&json!({ "items": items }), as_text));
    })?;
    printed.await.map_err(|_| Failure::Failed("the messages could not be printed".into()))?
}

fn object(delivery: &Delivery) -> Value {
    let mut object = message::object(delivery.stored());
    if let Value::Object(members) = &mut object {
        members.insert("claim".into(), claim_text(delivery).into());
        members.insert("delivery_count".into(), delivery.delivery_count().into());
    }
    object
}

fn text(delivery: &Delivery) -> String {
    let mut fields = vec![
        ("claim", output::key(&claim_text(delivery))),
        ("from", output::key(&delivery.message().from)),
        ("delivery", delivery.delivery_count().to_string()),
    ];
    fields.extend(message::envelope::fields(delivery.envelope()));
    // Further lines are indented, so that they cannot be mistaken for another message.
    let indent = fields.iter().map(|(name, _)| name.len()).max().unwrap_or_default() + 2;
    let line_break = format!("\n{:indent$}", "");
    fields.push(("content", message::content::display(delivery.message()).replace('\n', &line_break)));
    output::fields(&fields)
}

impl Ack {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { claims: Claims { mailbox, claims }, reply, .. } = self;
        let client = session.writer()?;
        let mut mail = Vec::new();
        if let Some(reply) = reply {
            let [claim] = claims.as_slice() else { return Err(Failure::usage("--reply takes exactly one claim")) };
            let content = input::bytes_up_to(&reply, limits::VALUE_BYTES)?;
            let envelope = match client.outside().messages().get(&claim.id).await {
                Ok(stored) => Some(stored.value.envelope),
                // The acknowledgement must still be sent: only its refusal keeps a transaction from being committed.
                Err(Error::NotFound { .. }) => None,
                Err(error) => return Err(error.into()),
            };
            if let Some(Envelope { reply_to, correlation_id, .. }) = envelope {
                if reply_to.is_empty() {
                    return Err(Failure::usage("the message has no reply_to, so its sender expects no reply"));
                }
                mail.push(Mail::new(&mailbox, reply_to, content).with_correlation_id(correlation_id));
            }
        }
        let committed = client.mailbox(mailbox).commit_mail(MailTransaction { claims, ..mail.into() }).await?;
        print_settled(session, "acknowledged", committed.revision)
    }
}

fn print_settled(session: &Session, verb: &str, revision: u64) -> Result<(), Failure> {
    session.out.print(&json!({ "revision": revision }), || match session.out.in_transaction {
        true => Output::pending_commit(revision),
        false => format!("{verb} at revision {revision}"),
    })
}

impl Relay {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { claims: Claims { mailbox, claims }, to, hop, .. } = self;
        let mut transaction = MailTransaction::default();
        for claim in claims {
            let received = Message { id: claim.id.clone(), to: mailbox.clone(), ..Message::default() };
            transaction = transaction.ack(claim).send(hop.apply_to(Mail::forwarding(&received, &to)));
        }
        let revision = session.writer()?.mailbox(mailbox).commit_mail(transaction).await?.revision;
        print_settled(session, "relayed", revision)
    }
}

impl Nack {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { claims: Claims { mailbox, claims }, delay, dead_letter, reason } = self;
        let delay_ms = millis(delay.unwrap_or_default());
        let nack = mailbox::Nack { delay_ms, dead_letter, reason: reason.unwrap_or_default() };
        session.out.written(session.writer()?.mailbox(mailbox).nack(claims, nack).await?)
    }
}

impl Extend {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Claims { mailbox, claims } = self.claims;
        session.out.written(session.writer()?.mailbox(mailbox).extend(claims, self.claim).await?)
    }
}
