//! Mailboxes: the messages to one receiver, as a work queue.
//!
//! The documentation for users is that of `meshstore::client::mailbox`, in `src/lib.rs`. The two handles are defined
//! here, and each file adds the methods for one job.

mod consumer;
mod delivery;
mod manage;
mod receive;
mod request;
mod send;
mod subscriptions;
mod transaction;

use std::time::Duration;

pub use meshstore_api::model::{
    mail::{Envelope, Mail, MailReceipt, MailTransaction, Subscription},
    mailbox::{
        Claim, DeadLetter, DiscardedMail, MailboxActivity, MailboxSettings, MailboxStatus, MailboxTotals, MessageFate,
        MessageHop, MessageTrace, Nack, WhenFull,
    },
    update_mask::MailboxSettingsChange,
};
use meshstore_api::{Error, Result};

pub use self::{
    consumer::Consumer,
    delivery::Delivery,
    request::{Recipient, Reply},
    send::Committed,
    transaction::DeliveryTransaction,
};
pub(super) use self::{consumer::Demand, receive::MAX_POLL_WAIT};
use crate::Client;

/// Checks the name of one mailbox for a request in which the empty name means all mailboxes.
pub(super) fn check_name(name: &str) -> Result<&str> {
    match name {
        "" => Err(Error::invalid("mailbox", "", "must not be empty")),
        name => Ok(name),
    }
}

/// All mailboxes; see [`Client::mailboxes`].
#[derive(Clone, Debug)]
pub struct Mailboxes {
    client: Client,
}

impl Mailboxes {
    pub(crate) fn new(client: Client) -> Self {
        Self { client }
    }
}

/// The messages to one receiver; see [`Client::mailbox`]. It need not be created.
#[derive(Clone, Debug)]
pub struct Mailbox {
    pub(super) client: Client,
    name: String,
    claim_time: Option<Duration>,
    lease: u64,
    /// The mesh in which the names of receivers are looked up; empty if they are addresses.
    mesh: String,
}

impl Mailbox {
    pub(crate) fn new(client: Client, name: String) -> Self {
        Self { client, name, claim_time: None, lease: 0, mesh: String::new() }
    }

    /// The name of the receiver.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns this handle with claims that last this long, overriding the mailbox's settings.
    #[must_use]
    pub fn with_claim_time(self, claim_time: Duration) -> Self {
        Self { claim_time: Some(claim_time), ..self }
    }

    /// Returns this handle with claims that also end when a lease does, so that a dead consumer's messages are
    /// redelivered without waiting for the claim to expire.
    #[must_use]
    pub fn with_lease(self, lease: u64) -> Self {
        Self { lease, ..self }
    }

    /// Returns this handle for an engine. Receivers are resolved in its mesh, even if another mesh has nodes with the same names.
    #[doc(hidden)] // For the Python package.
    #[must_use]
    pub fn of_engine(self, mesh: &str, lease: u64, claim_time: Option<Duration>) -> Self {
        Self { mesh: mesh.into(), lease, claim_time, ..self }
    }
}
