//! The cryptography of all TLS connections.

use rustls::crypto::CryptoProvider;

/// The algorithms of `ring`.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange, but aws-lc would add a large C library to every client"
)]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}
