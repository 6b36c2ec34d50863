//! Limits the lifetime of a connection to the validity of the certificate with which it was opened.
//!
//! TLS presents a certificate only once, in the handshake. So a client is asked to reconnect shortly before its
//! certificate expires, and when its CA is removed. In the second case the connection is also closed, after a grace
//! period for calls in flight. Connections between nodes are not closed at expiry: an outage of certificate renewal
//! should not cost the cluster its quorum.

use std::{sync::Arc, time::Duration};

use futures_util::FutureExt as _;
use rustls::pki_types::CertificateDer;
use tokio::time::{sleep, timeout};

use super::Security;
use crate::net::{Io, Proof};

/// How long a connection stays open on a certificate that is not trusted.
const GRACE: Duration = Duration::from_secs(5);
/// A client is asked to reconnect this long before its certificate expires, at the earliest.
const RECONNECT_BEFORE: Duration = Duration::from_secs(60);

/// The certificates that the other end has presented.
#[derive(Clone)]
pub(super) struct PeerChain {
    security: Arc<Security>,
    chain: Arc<[CertificateDer<'static>]>,
    presented_at_ms: u64,
    /// The generation of the node's certificates when the chain was presented.
    generation: u64,
}

impl PeerChain {
    pub(super) fn new(security: &Arc<Security>, chain: Option<&[CertificateDer<'static>]>) -> Self {
        Self {
            security: Arc::clone(security),
            chain: chain.unwrap_or_default().into(),
            presented_at_ms: security.clock.wall_ms(),
            generation: security.generation(),
        }
    }

    /// Verifies the chain as a client's, against the CAs that are trusted now.
    pub(super) fn proof(&self) -> Proof {
        if self.chain.is_empty() {
            return Proof::Encrypted;
        }
        match self.security.credentials().trust.verify(&self.chain, self.presented_at_ms) {
            Ok(certified) => Proof::Certified(Arc::new(certified)),
            Err(reason) => Proof::Foreign(reason.into()),
        }
    }

    /// Verifies the chain as a node's certificate. A node is identified by its principal.
    pub(super) fn proof_of_node(&self) -> Proof {
        match self.proof() {
            Proof::Certified(certified) => Proof::Certified(Arc::new(
                self.security.credentials().trust.with_principal(Arc::unwrap_or_clone(certified)),
            )),
            other => other,
        }
    }

    /// Limits the lifetime of the connection on which the chain was presented.
    pub(super) fn limit_lifetime(self, io: Io) -> Io {
        match io.proof() {
            Proof::Plain | Proof::Encrypted => io,
            // Ask for a reconnect, or a client that has since obtained a valid certificate would be refused forever.
            Proof::Foreign(_) => io.retire_when(sleep(GRACE).boxed()),
            Proof::Certified(certified) => {
                let remaining = Duration::from_millis(certified.until_ms.saturating_sub(self.presented_at_ms));
                // A client that reconnects with the same certificate is asked again; the minimum prevents a busy loop.
                let lifetime = (remaining - RECONNECT_BEFORE.min(remaining / 4)).max(Duration::from_secs(1));
                let retired = timeout(lifetime, self.clone().distrusted()).map(drop);
                io.retire_when(retired.boxed()).abort_when(self.permanently_distrusted().boxed())
            }
        }
    }

    /// Resolves when the chain's CA is still missing after [`GRACE`]. The delay covers a reload that read a partly
    /// written file.
    async fn permanently_distrusted(self) {
        loop {
            self.clone().distrusted().await;
            sleep(GRACE).await;
            if matches!(self.proof(), Proof::Foreign(_)) {
                return;
            }
        }
    }

    /// Resolves when the chain's CA is removed.
    async fn distrusted(self) {
        let mut reloads = self.security.generation.subscribe();
        reloads.mark_changed();
        // The sender is a part of `security`, so waiting cannot fail.
        while reloads.changed().await.is_ok() {
            let is_reloaded = *reloads.borrow() != self.generation;
            if is_reloaded && matches!(self.proof(), Proof::Foreign(_)) {
                return;
            }
        }
    }
}
