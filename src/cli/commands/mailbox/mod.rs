//! `meshstore mailbox`: treats the messages addressed to one receiver as a work queue.

mod consume;
mod envelope;
mod inspect;
mod send;
mod subscriptions;

use clap::Subcommand;
use serde_json::json;

use crate::{failure::Failure, input::paging::Paging, session::Session};

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Send a message to a mailbox
    #[command(
        after_help = "Pass CONTENT as text, @FILE to read a file, or - to read standard input.\n\nExamples:\n  meshstore mailbox send --from node-1 --to node-2 hello\n  meshstore mailbox send --from shop --to billing --dedup-key order-17 @order.json\n  meshstore mailbox send --from ams --to fra --destination lis --ttl 1m hello"
    )]
    Send(send::Send),
    /// Send a message to each mailbox that subscribes to a subject
    #[command(
        after_help = "Pass CONTENT as text, @FILE to read a file, or - to read standard input.\n\nExample:\n  meshstore mailbox publish --from shop --subject orders.created @order.json"
    )]
    Publish(send::Publish),
    /// Claim the next messages of a mailbox, and print them
    #[command(
        after_help = "A message that is not acknowledged before its claim runs out is delivered again. The command exits with 3 if no message has come. If it is interrupted or cannot print them, it gives its messages back.\n\nExamples:\n  meshstore mailbox receive node-2 --wait 10s\n  meshstore mailbox receive node-2 --max 100 --ack --json"
    )]
    Receive(consume::Receive),
    /// Acknowledge claimed messages, which deletes them
    #[command(after_help = "Example:\n  meshstore mailbox ack node-2 m-7:5629499534213")]
    Ack(consume::Ack),
    /// Acknowledge claimed messages and pass them on, with their ids, envelopes and contents
    #[command(after_help = "Example:\n  meshstore mailbox relay node-2 m-7:5629499534213 --to node-3")]
    Relay(consume::Relay),
    /// Release claimed messages, or dead-letter them
    #[command(
        after_help = "Examples:\n  meshstore mailbox nack node-2 m-7:5629499534213 --delay 30s\n  meshstore mailbox nack node-2 m-7:5629499534213 --dead-letter --reason 'no such order'"
    )]
    Nack(consume::Nack),
    /// Extend claims
    #[command(after_help = "Example:\n  meshstore mailbox extend node-2 m-7:5629499534213 --claim 5m")]
    Extend(consume::Extend),
    /// List the mailboxes that have messages or have discarded some, with their depths
    #[command(after_help = "Example:\n  meshstore mailbox list --prefix node-")]
    List {
        /// List only names that begin with this text
        #[arg(long, value_name = "PREFIX", default_value = "", hide_default_value = true)]
        prefix: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Show the messages of a mailbox by state, and its settings
    #[command(after_help = "Example:\n  meshstore mailbox show node-2")]
    Show {
        /// Name of the receiver
        mailbox: String,
    },
    /// Change only the given settings of a mailbox
    #[command(
        after_help = "Settings that you leave out stay as they are. A mailbox inherits each one that it has not set from --all-others.\n\nExamples:\n  meshstore mailbox configure node-2 --max-messages 10000 --when-full refuse\n  meshstore mailbox configure --all-others --max-deliveries 5 --claim 1m"
    )]
    Configure(inspect::Configure),
    /// List the messages of a mailbox that are no longer delivered
    #[command(after_help = "Delete one with `message delete`.\n\nExample:\n  meshstore mailbox dead-letters node-2")]
    DeadLetters {
        /// Name of the receiver
        mailbox: String,
        #[command(flatten)]
        paging: Paging,
    },
    /// Requeue dead letters
    #[command(
        after_help = "Examples:\n  meshstore mailbox redrive node-2 m-7\n  meshstore mailbox redrive node-2 --all --to node-3"
    )]
    Redrive {
        /// Name of the receiver
        mailbox: String,
        /// Ids of the dead letters
        #[arg(value_name = "ID", required_unless_present = "all")]
        ids: Vec<String>,
        /// Requeue all dead letters
        #[arg(long, conflicts_with = "ids")]
        all: bool,
        /// Put them at the end of this mailbox instead
        #[arg(long, value_name = "MAILBOX")]
        to: Option<String>,
    },
    /// Delete all messages of a mailbox, claimed ones and dead letters included
    #[command(
        after_help = "Messages that arrive meanwhile stay.\n\nExamples:\n  meshstore mailbox purge node-2\n  meshstore mailbox purge node-2 --dead-letters"
    )]
    Purge {
        /// Name of the receiver
        mailbox: String,
        /// Delete only the dead letters
        #[arg(long)]
        dead_letters: bool,
    },
    /// Subscribe a mailbox to a subject, or replace that subscription
    #[command(
        after_help = "Examples:\n  meshstore mailbox subscribe billing 'orders.*.created'\n  meshstore mailbox subscribe audit 'orders.>' --max-pending 1000"
    )]
    Subscribe(subscriptions::Subscribe),
    /// End a subscription; messages that have arrived stay
    #[command(after_help = "Example:\n  meshstore mailbox unsubscribe audit 'orders.>'")]
    Unsubscribe {
        /// Name of the receiver
        mailbox: String,
        /// Subject, as it was subscribed to
        subject: String,
    },
    /// List subscriptions
    #[command(after_help = "Example:\n  meshstore mailbox subscriptions billing")]
    Subscriptions {
        /// Name of the receiver [default: all mailboxes]
        mailbox: Option<String>,
        #[command(flatten)]
        paging: Paging,
    },
}

impl Command {
    pub(crate) async fn run(self, session: &Session) -> Result<(), Failure> {
        match self {
            Self::Send(send) => send.run(session).await,
            Self::Publish(publish) => publish.run(session).await,
            Self::Receive(receive) => receive.run(session).await,
            Self::Ack(ack) => ack.run(session).await,
            Self::Relay(relay) => relay.run(session).await,
            Self::Nack(nack) => nack.run(session).await,
            Self::Extend(extend) => extend.run(session).await,
            Self::List { prefix, paging } => inspect::list(session, &prefix, &paging).await,
            Self::Show { mailbox } => inspect::show(session, mailbox).await,
            Self::Configure(configure) => configure.run(session).await,
            Self::DeadLetters { mailbox, paging } => inspect::dead_letters(session, mailbox, &paging).await,
            Self::Redrive { mailbox, ids, all, to } => {
                let mailbox = session.writer()?.mailbox(mailbox);
                let count = match (to, all) {
                    (None, true) => mailbox.redrive_all().await?,
                    (None, false) => mailbox.redrive(ids).await?,
                    (Some(to), true) => mailbox.redrive_all_to(&to).await?,
                    (Some(to), false) => mailbox.redrive_to(&to, ids).await?,
                };
                session.out.print(&json!({ "count": count }), || format!("dead letters put back: {count}"))
            }
            Self::Purge { mailbox, dead_letters } => {
                let mailbox = session.writer()?.mailbox(mailbox);
                let count = if dead_letters { mailbox.purge_dead_letters().await? } else { mailbox.purge().await? };
                session.out.print(&json!({ "count": count }), || format!("messages deleted: {count}"))
            }
            Self::Subscribe(subscribe) => subscribe.run(session).await,
            Self::Unsubscribe { mailbox, subject } => {
                session.out.written(session.writer()?.mailbox(mailbox).unsubscribe(subject).await?)
            }
            Self::Subscriptions { mailbox, paging } => subscriptions::list(session, mailbox, &paging).await,
        }
    }
}
