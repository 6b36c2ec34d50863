//! The producer commands: send and publish.

use clap::Args;
use meshstore_api::limits;
use meshstore_client::mailbox::{Committed, Mail, MailReceipt};
use serde_json::json;

use super::envelope::EnvelopeArgs;
use crate::{
    failure::Failure,
    input::{self, options::TransactionArgs},
    output::{self, Output},
    session::Session,
};

#[derive(Args, Debug)]
pub(crate) struct Send {
    /// Sender of the message
    #[arg(long, value_name = "NODE")]
    from: String,
    /// Receiver of the message
    #[arg(long, value_name = "NODE")]
    to: String,
    /// Id of the message; overwrites one with the same sender and receiver [default: a new one, which is printed]
    #[arg(long)]
    id: Option<String>,
    /// Drop the message if this sender recently used the key for this receiver
    #[arg(long, value_name = "KEY")]
    dedup_key: Option<String>,
    #[command(flatten)]
    envelope: EnvelopeArgs,
    #[command(flatten)]
    pub(crate) transaction_args: TransactionArgs,
    /// Content of the message, at most 64 MiB, or 1 MiB with --dedup-key [default: standard input]
    #[arg(allow_hyphen_values = true)]
    content: Option<String>,
}

#[derive(Args, Debug)]
pub(crate) struct Publish {
    /// Sender of the publication
    #[arg(long, value_name = "NODE")]
    from: String,
    /// Subject: up to 16 tokens separated by dots, such as orders.eu.created
    #[arg(long)]
    subject: String,
    /// Drop the publication if this sender recently used the key for this subject
    #[arg(long, value_name = "KEY")]
    dedup_key: Option<String>,
    #[command(flatten)]
    envelope: EnvelopeArgs,
    #[command(flatten)]
    pub(crate) transaction_args: TransactionArgs,
    /// Content of the publication, at most 1 MiB [default: standard input]
    #[arg(allow_hyphen_values = true)]
    content: Option<String>,
}

impl Send {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { from, to, id, dedup_key, envelope, content, .. } = self;
        let content = input::bytes_up_to(&input::or_stdin(content)?, limits::LARGE_MESSAGE_BYTES)?;
        let mail =
            Mail::new(from, to, content).with_id(id.unwrap_or_default()).with_dedup_key(dedup_key.unwrap_or_default());
        let Committed { revision, receipts } =
            session.writer()?.mailboxes().commit_mail(vec![envelope.apply_to(mail)]).await?;
        for MailReceipt { id, duplicate, .. } in receipts {
            let json = json!({ "id": id, "duplicate": duplicate, "revision": revision });
            session.out.print(&json, || match duplicate {
                true => format!("not sent: it is a duplicate of {}", output::key(&id)),
                false if session.out.in_transaction => Output::pending_commit(revision),
                false => format!("sent {} at revision {revision}", output::key(&id)),
            })?;
        }
        Ok(())
    }
}

impl Publish {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let Self { from, subject, dedup_key, envelope, content, .. } = self;
        let content = input::bytes_up_to(&input::or_stdin(content)?, limits::VALUE_BYTES)?;
        let mail = Mail::publication(from, subject, content).with_dedup_key(dedup_key.unwrap_or_default());
        let Committed { revision, receipts } =
            session.writer()?.mailboxes().commit_mail(vec![envelope.apply_to(mail)]).await?;
        for MailReceipt { id, duplicate, subscribers, missed } in receipts {
            let json = json!({
                "id": id, "duplicate": duplicate, "subscribers": subscribers, "missed": missed, "revision": revision,
            });
            session.out.print(&json, || match duplicate {
                true => format!("not published: it is a duplicate of {}", output::key(&id)),
                false if session.out.in_transaction => Output::pending_commit(revision),
                false => {
                    format!(
                        "published {id} at revision {revision} (subscribers reached: {subscribers}, missed: {missed})"
                    )
                }
            })?;
        }
        Ok(())
    }
}
