//! The exports that the other programs do not name. Append a line for each new path, and one for each new type that can be
//! matched exhaustively. Never change or remove a line.
//!
//! ```text
//! use meshstore::client::Point as _;
//! const _: fn(&meshstore::client::Point) = |x| match x { meshstore::client::Point{x: _, y: _, } => () };
//! ```
#![allow(warnings)]
use meshstore::operations::policy as _;
use meshstore::operations::storage as _;
use meshstore::client::mailbox::Committed as _;
use meshstore::client::mailbox::Consumer as _;
use meshstore::client::mailbox::DeadMail as _;
use meshstore::client::mailbox::DiscardedMail as _;
use meshstore::client::mailbox::Envelope as _;
use meshstore::client::mailbox::Mail as _;
use meshstore::client::mailbox::MailReceipt as _;
use meshstore::client::mailbox::MailTransaction as _;
use meshstore::client::mailbox::MailboxActivity as _;
use meshstore::client::mailbox::MailboxReport as _;
use meshstore::client::mailbox::Subscription as _;
use meshstore::client::mailbox::TotalsReport as _;
use meshstore::client::mailbox::Recipient as _;
use meshstore::client::mailbox::Reply as _;
use meshstore::client::run as _;
use meshstore::client::run::EngineOptions as _;
use meshstore::client::run::EngineRunner as _;
use meshstore::client::run::HandlerError as _;
use meshstore::client::run::Instance as _;
use meshstore::client::run::MailboxRunner as _;
use meshstore::client::run::PresenceLease as _;
use meshstore::client::run::Resolved as _;
use meshstore::client::run::RunOptions as _;
use meshstore::client::run::RunStatus as _;
use meshstore::client::run::Service as _;
use meshstore::client::run::StopReason as _;
use meshstore::client::run::Undeliverable as _;
const _: fn(&meshstore::client::run::HandlerError) = |_: &Box<dyn std::error::Error + Send + Sync>| ();
