//! Shared by clients and nodes: the data model, errors, limits and the wire format. Uses neither files nor tasks.

pub mod error;
pub mod limits;
pub mod model;
pub mod proto;
pub mod redact;
pub mod telemetry;
pub mod tls;
pub mod uptime;

pub use error::{Error, Result};
