//! How a request reaches the cluster: choice of a node, retries, sessions and connections.
//!
//! Every part of the API sends its requests through `requests.rs`; bindings for other languages enter through `by_path.rs`. Both
//! pass the encoded request to `unary.rs`. From there on:
//!
//! 1. `session.rs` numbers a write, so that a retry is not executed twice.
//! 2. `call.rs` makes attempts until one succeeds or the deadline passes. `rpc.rs` tells it the gRPC method of the request,
//!    `backoff.rs` how long to wait between attempts, and `liveness.rs` whether a slow node is still working.
//! 3. `endpoints.rs` chooses the node for each attempt, and avoids those that `failures.rs` has recorded. `pool.rs` has its
//!    connections.
//! 4. `multiplex.rs` sends the encoded request, in an HTTP/2 stream that small calls share.

pub(crate) mod backoff;
mod by_path;
pub(crate) mod call;
mod codec;
mod elapsed;
pub(crate) mod endpoints;
pub(crate) mod failures;
mod frame_counter;
pub(crate) mod liveness;
pub(crate) mod multiplex;
pub(crate) mod pool;
pub(crate) mod requests;
pub(crate) mod retry_budget;
pub(crate) mod rpc;
pub(crate) mod session;
mod unary;
