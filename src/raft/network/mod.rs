//! The network between the nodes of a cluster, from the caller's side. The other side is
//! [`crate::peer`].
//!
//! [`identity`] is this node's identity, which every call carries. [`peers`] keeps the connections, [`link`] keeps bulk data from
//! filling the network, and [`member_addresses`] knows which process is a member. [`adapter`] is what openraft calls, and `rpc` has
//! the other calls. `pipeline` keeps several appends in flight, and [`snapshot`] streams a snapshot. `outdated` refuses peers
//! whose binary is too old.
//!
//! Nothing here retries, since openraft does: every failure is reported as retryable.

pub mod adapter;
pub(crate) mod attempts;
pub(crate) mod black_hole;
mod confirm;
pub mod identity;
pub mod link;
pub mod member_addresses;
mod outdated;
mod pacing;
pub mod peers;
mod pipeline;
mod rpc;
pub mod snapshot;
mod window;

pub use adapter::{PeerConnection, PeerNetwork};
pub use confirm::ConfirmStreams;
pub use identity::Identity;
pub use link::Link;
pub use peers::{Lane, Peers};

#[cfg(test)]
mod tests;
