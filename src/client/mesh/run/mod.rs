//! Runners: they hand the messages of a mailbox or an engine to a handler, and survive any outage of the store.
//!
//! A run is one future, made of loops that share its `Control`:
//!
//! | Loop | Job |
//! |---|---|
//! | `dispatch` | claims messages for the free handlers, and has mail for other nodes routed |
//! | `handling` | one task for each message: extends its claim, and settles it |
//! | `membership` | joins, renews, and joins again |
//! | `declarations` | writes the links, services, state and subscriptions that the program has set |
//! | `replica` | follows the graph and the services, and keeps the `cache` file |
//!
//! The last three run only for engines.

mod cache;
mod control;
mod declarations;
mod dispatch;
mod engine;
mod handling;
mod mailbox;
mod membership;
mod options;
mod replica;

pub use meshstore_api::model::service::Service;

pub use self::{
    control::{RunStatus, StopReason},
    engine::{EngineRunner, PresenceLease},
    handling::{Handler, HandlerError, Slot, Undeliverable},
    mailbox::MailboxRunner,
    options::{EngineOptions, RunOptions},
    replica::{Instance, Resolved},
};

#[expect(clippy::disallowed_methods, reason = "a client has no platform clock, and only reports this time")]
fn wall_time() -> std::time::SystemTime {
    std::time::SystemTime::now()
}
