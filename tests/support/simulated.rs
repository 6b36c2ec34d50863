//! turmoil's network and clock, for nodes and clients. Simulated time advances only while all tasks wait, so a test of expiry is
//! quick, and does not depend on the speed of the machine.

use std::{io, net::SocketAddr, sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use meshstore_platform::{
    Clock, Environment,
    clock::RealClock,
    executor::Tasks,
    net::{Io, Listener, Net},
};
use tonic::transport::{Channel, Endpoint};

/// Simulated time after which a test counts as stuck.
const TIME_LIMIT: Duration = Duration::from_mins(10);

/// Runs a test in simulated time, without faults. The [`Nodes`](crate::nodes::Nodes) that it starts use that time, too.
pub fn run(test: impl Future<Output = ()> + 'static) {
    // A node with TLS listens for SIGHUP, which needs tokio's I/O driver.
    let mut simulation =
        turmoil::Builder::new().enable_tokio_io().simulation_duration(TIME_LIMIT).tcp_capacity(65_536).build();
    simulation.client("test", async {
        test.await;
        Ok(())
    });
    simulation.run().unwrap();
}

/// Whether the caller runs in simulated time.
pub fn is_running() -> bool {
    turmoil::in_simulation()
}

/// The simulated time since the start.
pub fn elapsed() -> Duration {
    turmoil::sim_elapsed().unwrap_or_default()
}

/// The environment of a node in [`run`]. Its files are real.
pub(crate) fn environment() -> Environment {
    Environment {
        clock: Arc::new(SteadyClock),
        executor: Arc::new(Tasks::default()),
        net: Arc::new(SimNet),
        ..Environment::real()
    }
}

/// Starts at the machine's time, against which TLS checks certificates.
struct SteadyClock;

impl Clock for SteadyClock {
    fn wall_ms(&self) -> u64 {
        turmoil::since_epoch().unwrap_or_default().as_millis().try_into().unwrap()
    }

    fn random(&self) -> u128 {
        RealClock.random()
    }

    fn monotonic(&self) -> Duration {
        elapsed()
    }
}

/// A client's connection over the simulated network.
pub fn channel(endpoint: Endpoint) -> Channel {
    endpoint.connect_with_connector_lazy(tower::service_fn(|uri: http::Uri| async move {
        let authority = uri.authority().map(ToString::to_string).unwrap_or_default();
        turmoil::net::TcpStream::connect(authority).await.map(TokioIo::new)
    }))
}

pub struct SimNet;

impl Net for SimNet {
    fn listen<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let port: u16 = address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).unwrap();
            let listener = turmoil::net::TcpListener::bind(("0.0.0.0", port)).await?;
            Ok(Box::new(SimListener(listener)) as Box<dyn Listener>)
        })
    }

    fn connect<'a>(&'a self, address: &'a str) -> BoxFuture<'a, io::Result<Io>> {
        Box::pin(async move {
            let stream = turmoil::net::TcpStream::connect(address).await?;
            let local = stream.local_addr().ok();
            let remote = stream.peer_addr().ok();
            Ok(Io::new(stream, local, remote))
        })
    }
}

struct SimListener(turmoil::net::TcpListener);

impl Listener for SimListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<Io>> {
        Box::pin(async move {
            let (stream, remote) = self.0.accept().await?;
            let local = stream.local_addr().ok();
            Ok(Io::new(stream, local, Some(remote)))
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.0.local_addr()
    }
}
