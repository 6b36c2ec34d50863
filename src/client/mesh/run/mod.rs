//! Runners: they hand the messages of a mailbox or an engine to a handler, and survive any outage of the store.
//!
//! A run is one future, made of loops that share its `Control`:
//!
//! | Loop | Job |
//! |---|---|
//! | `dispatch` | receives batches of messages for the free handlers, and has mail for other nodes routed |
//! | `job` | one message in a handler, which then takes the next of the batch |
//! | `worker` | a task for each job that is slow or fails: extends its claim, and settles it |
//! | `membership` | joins, renews, and joins again |
//! | `declarations` | writes the links, services, state and subscriptions that the program has set |
//! | `replica` | follows the graph and the services, and keeps the `cache` file |
//! | `outbox` | sends the mail that waits on the engine's disk |
//! | `graph_revision` | reports how current that copy of the graph is |
//!
//! The last five run only for engines.

mod cache;
mod control;
mod declarations;
mod dispatch;
mod engine;
mod graph_revision;
mod job;
mod mailbox;
mod membership;
mod options;
mod outbox;
mod replica;
mod worker;

pub use meshstore_api::model::service::Service;

pub use self::{
    control::{RunStatus, StopReason},
    engine::{EngineRunner, PresenceLease},
    job::{Handler, HandlerError, Job},
    mailbox::MailboxRunner,
    options::{EngineOptions, RunOptions},
    outbox::{OutboxStatus, RefusedMail},
    replica::{Instance, Resolved},
    worker::Undeliverable,
};

#[expect(clippy::disallowed_methods, reason = "a client has no platform clock, and only reports this time")]
fn wall_time() -> std::time::SystemTime {
    std::time::SystemTime::now()
}
