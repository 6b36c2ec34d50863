//! TLS and tokens, and invalid input from the network.

mod client_rotation;
mod invalid_input;
pub mod tls;
