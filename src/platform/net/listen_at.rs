//! A network whose listeners bind one IP address, regardless of the requested host.
//!
//! In a container, or behind NAT, others reach a node at a host that is not an address of its own machine.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
};

use futures_util::future::BoxFuture;

use super::{Io, Listener, Net};

/// The network `inner`, with all listeners at `ip`.
pub struct ListenAt {
    /// The address to bind, such as 0.0.0.0.
    pub ip: IpAddr,
    /// The underlying network.
    pub inner: Arc<dyn Net>,
}

impl Net for ListenAt {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let port = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
            let bound = SocketAddr::new(self.ip, port.ok_or(io::ErrorKind::InvalidInput)?).to_string();
            let listener = self.inner.listen(&bound).await;
            listener.map_err(|error| io::Error::new(error.kind(), format!("{bound}: {error}")))
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        self.inner.connect(address)
    }
}
