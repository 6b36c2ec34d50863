//! TLS and tokens, and invalid input from the network.

mod invalid_input;
pub mod tls;
