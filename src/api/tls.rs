//! The cryptography of all TLS connections.

use rustls::crypto::CryptoProvider;

/// The algorithms of `ring`. rustls deprecates them because they lack post-quantum key exchange.
#[expect(deprecated, reason = "the alternative, aws-lc, would add a large C library to every client")]
pub fn provider() -> CryptoProvider {
    rustls::crypto::ring::default_provider()
}

/// Makes [`provider`] the default of this process, unless it has one. reqwest needs a default, even for plain HTTP.
pub fn install_provider() {
    let _ = provider().install_default();
}
