//! Reserves ports that stay free while their node is down.
//!
//! The ports are below the kernel's ephemeral range. Each is claimed by binding a UDP socket with the same number, so
//! that other clusters skip it. Such a claim needs no lock file, and is released when its process exits. Python's
//! `LocalCluster` chooses and claims its ports in the same way.

use std::{
    net::{Ipv4Addr, TcpListener, UdpSocket},
    ops::Range,
};

use meshstore_platform::{Clock as _, clock::RealClock};

use crate::{Error, Result};

/// Browsers and `fetch` refuse to connect to port 10080.
const RANGE: Range<u16> = 10_100..20_000;

/// A claimed TCP port on 127.0.0.1. No other cluster chooses it until this is dropped.
pub struct Port {
    number: u16,
    _claim: UdpSocket,
}

impl Port {
    /// Claims a random port that has no listener.
    pub fn free() -> Result<Self> {
        let start = RealClock.random() as usize % RANGE.len();
        let mut claimed = RANGE.cycle().skip(start).take(RANGE.len()).filter_map(Self::claim);
        claimed.find(Self::is_free).ok_or_else(|| {
            Error::Failed(format!("cannot listen at 127.0.0.1 on any port from {} to {}", RANGE.start, RANGE.end - 1))
        })
    }

    /// Claims this port; `None` if it is already claimed.
    pub(crate) fn claim(number: u16) -> Option<Self> {
        Some(Self { number, _claim: UdpSocket::bind((Ipv4Addr::LOCALHOST, number)).ok()? })
    }

    /// Whether it has no listener.
    pub(crate) fn is_free(&self) -> bool {
        TcpListener::bind((Ipv4Addr::LOCALHOST, self.number)).is_ok()
    }

    /// Its number.
    pub fn number(&self) -> u16 {
        self.number
    }
}
