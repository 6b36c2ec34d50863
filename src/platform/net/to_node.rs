//! A network that connects to one node only. An SVID names no host, so without this any node could impersonate another.

use std::{io, sync::Arc};

use futures_util::future::BoxFuture;
use meshstore_api::model::Principal;

use super::{Io, Listener, Net, Proof};

/// Makes connections fail if the other end has the certificate of another node.
pub fn to_node(net: &Arc<dyn Net>, node: u64) -> Arc<dyn Net> {
    Arc::new(ToNode { inner: Arc::clone(net), expected: Principal::Node(node).to_string() })
}

struct ToNode {
    inner: Arc<dyn Net>,
    expected: String,
}

impl Net for ToNode {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.inner.listen(address)
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move {
            let io = self.inner.connect(address).await?;
            match io.proof() {
                Proof::Certified(certified) if certified.name != self.expected => {
                    let reason =
                        format!("the certificate of {address} is for {}, not for {}", certified.name, self.expected);
                    Err(io::Error::new(io::ErrorKind::InvalidData, reason))
                }
                _ => Ok(io),
            }
        })
    }
}
