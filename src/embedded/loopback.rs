//! A node inside the process that clients reach over TCP, like a cluster.

use std::{
    io,
    net::{Ipv4Addr, SocketAddr},
    path::Path,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

use futures_util::future::BoxFuture;
use meshstore_api::error::Fault;
use meshstore_node::{
    backup::BackupFile,
    recover::{self, RestoreOptions},
};
use meshstore_platform::{
    Environment, Net,
    config::{Config, Encryption, Engine, Flags},
    net::{Io, Listener, RealNet, accepting},
};
use tokio::{
    net::{TcpListener, TcpSocket},
    runtime::Handle,
    sync::{Notify, oneshot},
    task::JoinHandle,
};

/// How many connections may wait to be accepted.
const BACKLOG: u32 = 1_024;

/// One node inside this process, served on the loopback interface. Use it in tests of code that takes a
/// [`Client`](meshstore_client::Client), instead of a mock: it is the same server that a cluster runs, with a real log on disk, and starts
/// quickly.
///
/// ```
/// use meshstore::{Client, backends::Loopback};
///
/// # #[tokio::main]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let directory = tempfile::tempdir()?;
/// let node = Loopback::open(directory.path()).await?;
/// let client = Client::connect([node.endpoint()]).await?;
/// client.state().put("greeting", "hello").await?;
/// assert_eq!(client.state().get("greeting").await?.value, "hello");
/// node.close().await?;
/// # Ok(())
/// # }
/// ```
pub struct Loopback {
    endpoint: String,
    stop: oneshot::Sender<()>,
    node: JoinHandle<Result<(), Fault>>,
}

impl Loopback {
    /// Starts a node on free ports, with a data directory that is created if it does not exist. It uses the current runtime,
    /// and runs until [`close`](Self::close) or until this is dropped.
    ///
    /// Errors: the reason why the node cannot start.
    pub async fn open(directory: &Path) -> Result<Self, Fault> {
        let net = ReservedPorts::default();
        let config = config(directory, Engine::Memory, &net)?;
        Self::start(config, net).await
    }

    /// Like [`open`](Self::open), with the contents of a backup, which are restored into the directory. It must be empty, or
    /// not exist yet. To restore a part of a backup, read it from this node through ordinary calls: then no other code needs to
    /// know how records are stored.
    ///
    /// Errors: as for `open`; also if the backup cannot be restored.
    pub async fn restore(backup: BackupFile, directory: &Path) -> Result<Self, Fault> {
        Self::restore_with(backup, directory, None).await
    }

    /// Like [`restore`](Self::restore), into files that only this process can decrypt.
    pub async fn restore_temporarily(backup: BackupFile, directory: &Path) -> Result<Self, Fault> {
        Self::restore_with(backup, directory, Some(Encryption::temporary())).await
    }

    async fn restore_with(backup: BackupFile, directory: &Path, encryption: Option<Encryption>) -> Result<Self, Fault> {
        let net = ReservedPorts::default();
        let config = Config { retires: false, encryption, ..config(directory, Engine::Sled, &net)? };
        // This node succeeds no cluster, so no client compares its revisions with earlier ones.
        let options = RestoreOptions { set_aside: false, ignore_clock: true };
        recover::restore(&Environment::real(), &config, backup, options).await?;
        Self::start(config, net).await
    }

    async fn start(config: Config, net: ReservedPorts) -> Result<Self, Fault> {
        let net = Arc::new(net);
        let environment = Environment { net: net.clone(), ..Environment::real() };
        let endpoint = config.node.client.to_string();
        let (stop, stop_requested) = oneshot::channel();
        let shutdown = async {
            // An error means that the sender was dropped, which stops the node, too.
            let _ = stop_requested.await;
        };
        let mut node = tokio::spawn(meshstore_server::serve(environment, config, None, Handle::current(), shutdown));
        tokio::select! {
            () = net.wait_for_listener(&endpoint) => Ok(Self { endpoint, stop, node }),
            result = &mut node => {
                let result = result.map_err(|error| Fault::new(format!("starting panicked: {error}")))?;
                Err(result.err().unwrap_or_else(|| Fault::new("the node stopped while it was starting")))
            }
        }
    }

    /// The address for clients: `host:port`.
    pub fn endpoint(&self) -> &str {
        &self.endpoint
    }

    /// Finishes the calls in progress, and stops the node.
    ///
    /// Errors: the fault that had stopped the node before, if there was one.
    pub async fn close(self) -> Result<(), Fault> {
        drop(self.stop);
        self.node.await.map_err(|error| Fault::new(format!("the node panicked: {error}")))?
    }
}

/// TCP with ports that are bound in advance, so that no other process can take them before the node listens.
#[derive(Default)]
struct ReservedPorts {
    /// The bound sockets on which the node does not listen yet.
    sockets: Mutex<Vec<TcpSocket>>,
    /// The port for peers. It stays open throughout, because a new node listens on it twice: to form its cluster, and to serve.
    peer: OnceLock<std::net::TcpListener>,
    /// Notified whenever the node starts to listen on one of them.
    listener_started: Notify,
}

impl ReservedPorts {
    /// Binds a free port of the loopback interface.
    fn reserve(&self) -> io::Result<SocketAddr> {
        let socket = TcpSocket::new_v4()?;
        socket.bind((Ipv4Addr::LOCALHOST, 0).into())?;
        let address = socket.local_addr()?;
        self.sockets().push(socket);
        Ok(address)
    }

    /// Opens the port for peers.
    fn reserve_for_peers(&self) -> io::Result<SocketAddr> {
        let listener = std::net::TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        listener.set_nonblocking(true)?;
        self.peer.get_or_init(|| listener).local_addr()
    }

    /// Waits until the node listens on a reserved address. Connections are accepted from then on.
    async fn wait_for_listener(&self, address: &str) {
        loop {
            let listener_started = self.listener_started.notified();
            if !self.sockets().iter().any(|socket| is_bound_to(socket, address)) {
                return;
            }
            listener_started.await;
        }
    }

    fn sockets(&self) -> MutexGuard<'_, Vec<TcpSocket>> {
        // A poisoned lock is safe to use: no code panics while it holds the lock.
        self.sockets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Net for ReservedPorts {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        if let Some(peer) = self.peer.get()
            && peer.local_addr().is_ok_and(|bound| bound.to_string() == address)
        {
            return Box::pin(async move { Ok(accepting(TcpListener::from_std(peer.try_clone()?)?, address)) });
        }
        let mut sockets = self.sockets();
        let reserved = sockets.extract_if(.., |socket| is_bound_to(socket, address)).next();
        let listening = reserved.map(|socket| socket.listen(BACKLOG));
        drop(sockets);
        match listening {
            Some(listening) => {
                let listening = listening.inspect(|_| self.listener_started.notify_waiters());
                Box::pin(async move { Ok(accepting(listening?, address)) })
            }
            None => RealNet.listen(address),
        }
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        RealNet.connect(address)
    }
}

fn is_bound_to(socket: &TcpSocket, address: &str) -> bool {
    socket.local_addr().is_ok_and(|bound| bound.to_string() == address)
}

fn config(directory: &Path, engine: Engine, net: &ReservedPorts) -> Result<Config, Fault> {
    let flags = Flags { data_dir: Some(directory.into()), engine: Some(engine), ..Flags::default() };
    let config = Config::parse(&cluster_toml(net)?, Path::new("(loopback)"), &flags);
    config.map_err(|error| Fault::bug(format!("the built-in configuration is invalid: {error}")))
}

/// The configuration of a single-node cluster on reserved ports.
fn cluster_toml(net: &ReservedPorts) -> Result<String, Fault> {
    let no_port = |error| Fault::new(format!("there is no free port on the loopback interface: {error}"));
    let client = net.reserve().map_err(no_port)?;
    let peer = net.reserve_for_peers().map_err(no_port)?;
    let http = net.reserve().map_err(no_port)?;
    let node = format!("client = \"{client}\"\npeer = \"{peer}\"\nhttp = \"{http}\"\n");
    Ok(format!("[cluster]\nname = \"loopback\"\n[storage]\nreserve_mib = 64\n[[node]]\nid = 1\n{node}"))
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use tokio::net::TcpStream;

    use super::*;

    #[tokio::test]
    async fn a_port_is_reserved_before_the_node_listens() {
        let net = ReservedPorts::default();
        let address = net.reserve().unwrap().to_string();
        assert_eq!(TcpListener::bind(&address).await.unwrap_err().kind(), ErrorKind::AddrInUse);
        assert_eq!(TcpStream::connect(&address).await.unwrap_err().kind(), ErrorKind::ConnectionRefused);
        let mut listener = net.listen(&address).await.unwrap();
        assert_eq!(listener.local_address().unwrap().to_string(), address);
        let (client, server) = tokio::join!(net.connect(&address), listener.accept());
        assert!(client.is_ok() && server.is_ok());
    }

    #[tokio::test]
    async fn the_peer_port_stays_reserved_between_two_listeners() {
        let net = ReservedPorts::default();
        let address = net.reserve_for_peers().unwrap().to_string();
        drop(net.listen(&address).await.unwrap());
        assert_eq!(TcpListener::bind(&address).await.unwrap_err().kind(), ErrorKind::AddrInUse);
        let mut listener = net.listen(&address).await.unwrap();
        let (client, server) = tokio::join!(net.connect(&address), listener.accept());
        assert!(client.is_ok() && server.is_ok());
    }
}
