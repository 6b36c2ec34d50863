//! A trait for the handlers of each service in `proto/`, and a method of [`Handlers`] that registers them.
//!
//! Handlers take `Arc<Self>` and do not use `async_trait`. If their futures borrowed the service, the compiler would have to
//! prove again for each service that they are `Send`, which takes long.

use std::sync::Arc;

use futures_util::stream::BoxStream;
use meshstore_api::proto::v1;
use tonic::{Status, Streaming};

pub use crate::middleware::dispatch::Handlers;
pub(crate) use crate::middleware::dispatch::RpcResult;
use crate::middleware::request::Request;

include!(concat!(env!("GENERATED"), "/handlers.rs"));
