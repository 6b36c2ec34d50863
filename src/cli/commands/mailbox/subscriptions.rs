//! The commands for the subscriptions of mailboxes to subjects.

use clap::Args;
use meshstore_api::limits;
use meshstore_client::mailbox::Subscription;
use serde_json::{Value, json};

use crate::{failure::Failure, input::paging::Paging, output, session::Session};

#[derive(Args, Debug)]
pub(crate) struct Subscribe {
    /// Name of the receiver
    mailbox: String,
    /// Subject, in which the token * matches any one token, and a final > one or more
    subject: String,
    /// End the subscription with this lease, such as the one that `mesh up` prints [default: it is durable]
    #[arg(long, value_name = "ID")]
    lease: Option<u64>,
    /// Miss publications while the mailbox has this many messages [default: 100000]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    max_pending: Option<u64>,
}

impl Subscribe {
    pub(super) async fn run(self, session: &Session) -> Result<(), Failure> {
        let subscription = Subscription::new(self.mailbox, self.subject)
            .with_lease(self.lease.unwrap_or_default())
            .with_max_pending(self.max_pending.unwrap_or_default());
        session.out.written(session.writer()?.mailboxes().subscribe(subscription).await?)
    }
}

/// Lists the subscriptions of a mailbox, or of all mailboxes.
pub(super) async fn list(session: &Session, name: Option<String>, paging: &Paging) -> Result<(), Failure> {
    let client = session.reader()?;
    let columns = ["mailbox", "subject", "lease", "max pending"];
    let Some(name) = name else {
        let mailboxes = client.mailboxes();
        return paging.print(&session.out, &columns, |page| mailboxes.subscriptions(page), object, row).await;
    };
    let mailbox = client.mailbox(name);
    paging.print(&session.out, &columns, |page| mailbox.subscriptions(page), object, row).await
}

fn lease(subscription: &Subscription) -> Option<u64> {
    Some(subscription.lease).filter(|lease| *lease != 0)
}

fn max_pending(subscription: &Subscription) -> u64 {
    Some(subscription.max_pending).filter(|max| *max != 0).unwrap_or(limits::SUBSCRIPTION_PENDING_DEFAULT)
}

fn object(subscription: &Subscription) -> Value {
    json!({
        "mailbox": subscription.mailbox, "subject": subscription.subject, "lease": lease(subscription),
        "max_pending": max_pending(subscription),
    })
}

fn row(subscription: &Subscription) -> Vec<String> {
    vec![
        output::cell(&output::key(&subscription.mailbox)),
        output::cell(&output::key(&subscription.subject)),
        lease(subscription).map_or_else(|| "-".into(), |lease| lease.to_string()),
        max_pending(subscription).to_string(),
    ]
}
