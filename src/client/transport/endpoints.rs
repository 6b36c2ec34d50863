//! Where the cluster can be reached, and which endpoint to try next.
//!
//! The user names some endpoints. More are learned from the nodes' lists of members, and forgotten when the members leave. An
//! endpoint that failed rests for a while, longer each time: others are tried first. If all of them rest, the one whose rest
//! ends first is tried, so that no call fails only because of a rest.
//!
//! Which node leads is a guess that every answer refreshes. A wrong guess costs one more hop, since followers forward writes.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use meshstore_api::{Error, Result, proto::v1::StatusResponse};
use tokio::time::Instant;
use tonic::transport::{self, Channel};

use super::{failures::Tried, multiplex::Line, tls::Tls};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(3);
const FIRST_REST: Duration = Duration::from_millis(100);
const LONGEST_REST: Duration = Duration::from_secs(3);
/// How many watches share a connection.
const WATCHES: usize = 32;
/// Flow-control window of a watch: how many bytes can be under way to a reader that does not read them.
const WATCH_BYTES: usize = 256 << 10;
const _: () = assert!(WATCHES <= meshstore_api::limits::WATCHES_PER_CONNECTION);

/// Opens a channel that connects when it is first used. Simulations replace it.
pub(crate) type Connect = Arc<dyn Fn(transport::Endpoint) -> Channel + Send + Sync>;

/// One address of a node, and its connections.
pub(crate) struct Endpoint {
    /// `host:port`.
    pub(crate) address: String,
    lines: Vec<Line>,
    turn: AtomicUsize,
    rest: Mutex<Rest>,
    /// Opens one more connection, for watches.
    connect: Box<dyn Fn() -> Channel + Send + Sync>,
    /// Connections for watches, so that watches do not use up the flow-control window of calls. The `Arc` counts the watches on
    /// each.
    watching: Mutex<Vec<(Channel, Arc<()>)>>,
}

#[derive(Default)]
struct Rest {
    failures: u32,
    until: Option<Instant>,
}

/// Which endpoint a call should go to.
#[derive(Clone)]
pub(crate) enum Preference {
    /// The leader, if it is known.
    Leader,
    /// Any endpoint, in rotation.
    Any,
    /// This endpoint and no other.
    Only(Arc<Endpoint>),
}

/// All known endpoints.
pub(crate) struct Endpoints {
    connect: Connect,
    connections: usize,
    streaming: bool,
    tls: Option<Tls>,
    turn: AtomicUsize,
    table: Mutex<Table>,
}

#[derive(Default)]
struct Table {
    /// The endpoints that the user named come first, and are never removed.
    all: Vec<Arc<Endpoint>>,
    named: usize,
    nodes: BTreeMap<u64, Arc<Endpoint>>,
    leader: Option<Arc<Endpoint>>,
    /// The latest term for which a node has named the leader.
    term: u64,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A poisoned lock is safe to use: no code panics while it holds one of these locks, so no change is left half done.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Endpoints {
    pub(crate) fn new(
        named: &[String],
        (connections, streaming): (usize, bool),
        tls: Option<Tls>,
        connect: Connect,
    ) -> Result<Self> {
        let turn = AtomicUsize::new(0);
        let endpoints = Self { connect, connections, streaming, tls, turn, table: Mutex::default() };
        for address in named {
            let endpoint = endpoints.open(address)?;
            let mut table = lock(&endpoints.table);
            table.list(endpoint);
            table.named = table.all.len();
        }
        if lock(&endpoints.table).all.is_empty() {
            return Err(Error::invalid("endpoints", "", "at least one is needed, like 127.0.0.1:7401"));
        }
        Ok(endpoints)
    }

    fn open(&self, address: &str) -> Result<Arc<Endpoint>> {
        let address = normal(address, self.tls.is_some())?;
        let malformed = |error: transport::Error| Error::invalid("endpoint", &address, error.to_string());
        let endpoint = match &self.tls {
            Some(tls) => tls.endpoint(&address)?,
            None => transport::Endpoint::from_shared(format!("http://{address}")).map_err(malformed)?,
        };
        let endpoint = endpoint
            .connect_timeout(CONNECT_TIMEOUT)
            .tcp_nodelay(true)
            // A node makes a system call for each frame.
            .max_frame_size(u32::try_from(meshstore_api::limits::PIECE_BYTES).ok())
            .http2_keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true);
        let line = |_| Line::new((self.connect)(endpoint.clone()), self.streaming);
        let lines = (0..self.connections).map(line).collect();
        let connect = Arc::clone(&self.connect);
        let window = u32::try_from(WATCH_BYTES).unwrap_or(u32::MAX);
        // The connection's window is larger than those of all its watches together, so watches that nobody reads do not block
        // the others.
        let watching = endpoint
            .initial_stream_window_size(window)
            .initial_connection_window_size(window.saturating_mul(u32::try_from(WATCHES + 1).unwrap_or(u32::MAX)));
        Ok(Arc::new(Endpoint {
            address,
            lines,
            turn: AtomicUsize::new(0),
            rest: Mutex::default(),
            connect: Box::new(move || connect(watching.clone())),
            watching: Mutex::default(),
        }))
    }

    /// The endpoint with this address, known or new.
    pub(crate) fn at(&self, address: &str) -> Result<Arc<Endpoint>> {
        let address = normal(address, self.tls.is_some())?;
        if let Some(known) = lock(&self.table).find(&address) {
            return Ok(known);
        }
        self.open(&address)
    }

    /// All that are known, those that the user named first.
    pub(crate) fn all(&self) -> Vec<Arc<Endpoint>> {
        lock(&self.table).all.clone()
    }

    /// Chooses the endpoint for the next attempt, given the failed attempts of this call.
    pub(crate) fn choose(&self, preference: &Preference, tried: &Tried) -> Result<Arc<Endpoint>> {
        let table = lock(&self.table);
        match preference {
            Preference::Only(endpoint) => return Ok(endpoint.clone()),
            Preference::Leader => {
                if let Some(leader) = &table.leader
                    && leader.rests_until().is_none()
                {
                    return Ok(leader.clone());
                }
            }
            Preference::Any => {}
        }
        // Prefers endpoints that do not rest, then those that failed this call least often, then the next in rotation. If all
        // rest, the one whose rest ends first.
        let start = self.turn.fetch_add(1, Ordering::Relaxed) % table.all.len().max(1);
        let in_turn = table.all.iter().skip(start).chain(table.all.iter().take(start));
        let best = in_turn.min_by_key(|endpoint| {
            let rest = endpoint.rests_until();
            (rest.is_some(), tried.times(&endpoint.address), rest)
        });
        best.cloned().ok_or_else(|| Error::Unavailable { reason: "no endpoint is known".into(), leader: None })
    }

    /// Notes the leader's address, as another node reported it. Returns false if it is not a usable address.
    pub(crate) fn leader_is_at(&self, address: &str) -> bool {
        let Ok(endpoint) = self.at(address) else { return false };
        let mut table = lock(&self.table);
        table.list(endpoint.clone());
        table.leader = Some(endpoint);
        true
    }

    /// Notes the id of the leader that an answer named. Returns false if the address of that node is not known.
    pub(crate) fn leader_is(&self, node_id: u64) -> bool {
        let mut table = lock(&self.table);
        match table.nodes.get(&node_id).cloned() {
            Some(endpoint) => {
                table.leader = Some(endpoint);
                true
            }
            None => false,
        }
    }

    /// Whether this endpoint is the supposed leader, or no leader is known.
    pub(crate) fn may_lead(&self, endpoint: &Endpoint) -> bool {
        lock(&self.table).leader.as_ref().is_none_or(|leader| leader.address == endpoint.address)
    }

    /// The address of the supposed leader.
    #[cfg(test)]
    pub(crate) fn leader(&self) -> Option<String> {
        lock(&self.table).leader.as_ref().map(|leader| leader.address.clone())
    }

    /// Notes that an endpoint is not the leader, or is the leader no longer.
    pub(crate) fn leads_not(&self, endpoint: &Endpoint) {
        let mut table = lock(&self.table);
        if table.leader.as_ref().is_some_and(|leader| leader.address == endpoint.address) {
            table.leader = None;
        }
    }

    /// Updates endpoints and leader from a node's status.
    pub(crate) fn learn(&self, from: &Arc<Endpoint>, status: &StatusResponse) {
        let mut learned = Vec::new();
        for member in &status.members {
            // A member without a usable address can still be reached through the others.
            learned.extend(self.at(&member.client_address).ok().map(|endpoint| (member.node_id, endpoint)));
        }
        let mut table = lock(&self.table);
        // The address that was called is known to reach this node, whatever address the node reports for itself.
        table.nodes.insert(status.node_id, from.clone());
        if !learned.is_empty() {
            let named = table.named;
            table.all.truncate(named);
            table.nodes.retain(|id, _| status.members.iter().any(|member| member.node_id == *id));
        }
        for (id, endpoint) in learned {
            // Prefers the address that the user gave for this node: it works from here, while the reported one may not.
            let named = table.nodes.get(&id).filter(|known| table.is_named(known)).cloned();
            let of_node = named.unwrap_or(endpoint);
            table.nodes.insert(id, of_node.clone());
            table.list(of_node);
        }
        if status.term >= table.term {
            table.term = status.term;
            table.leader = table.nodes.get(&status.leader_id).cloned();
        }
    }
}

impl Table {
    fn list(&mut self, endpoint: Arc<Endpoint>) {
        if !self.all.iter().any(|known| known.address == endpoint.address) {
            self.all.push(endpoint);
        }
    }

    fn is_named(&self, endpoint: &Endpoint) -> bool {
        self.all.iter().take(self.named).any(|named| named.address == endpoint.address)
    }

    fn find(&self, address: &str) -> Option<Arc<Endpoint>> {
        self.all.iter().chain(self.nodes.values()).find(|endpoint| endpoint.address == address).cloned()
    }
}

impl Endpoint {
    /// One of the endpoint's connections, in rotation.
    pub(crate) fn line(&self) -> Result<Line> {
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) % self.lines.len().max(1);
        let missing = || Error::Unexpected("an endpoint without a connection".into());
        self.lines.get(turn).cloned().ok_or_else(missing)
    }

    /// A connection for a watch, and a token that reserves the watch's place on it for as long as the token is held.
    pub(crate) fn watching(&self) -> (Channel, Arc<()>) {
        let mut watching = lock(&self.watching);
        // Closes connections that no watch uses any more.
        watching.retain(|(_, places)| Arc::strong_count(places) > 1);
        let has_room = |(_, places): &&(Channel, Arc<()>)| Arc::strong_count(places) <= WATCHES;
        if let Some((channel, places)) = watching.iter().find(has_room) {
            return (channel.clone(), Arc::clone(places));
        }
        let channel = (self.connect)();
        let places = Arc::new(());
        watching.push((channel.clone(), Arc::clone(&places)));
        (channel, places)
    }

    /// The end of the current rest; `None` if the endpoint does not rest.
    pub(crate) fn rests_until(&self) -> Option<Instant> {
        lock(&self.rest).until.filter(|until| *until > Instant::now())
    }

    /// Notes that the endpoint did not answer, and lets it rest.
    pub(crate) fn failed(&self) {
        let mut rest = lock(&self.rest);
        let time = FIRST_REST.saturating_mul(1 << rest.failures.min(10)).min(LONGEST_REST);
        rest.failures = rest.failures.saturating_add(1);
        rest.until = Some(Instant::now() + time);
    }

    /// Notes that the endpoint answered, which ends its rest.
    pub(crate) fn answered(&self) {
        *lock(&self.rest) = Rest::default();
    }
}

/// Reduces an address, which may be written as a URL, to `host:port`.
fn normal(address: &str, tls: bool) -> Result<String> {
    let invalid = |rule: &str| Error::invalid("endpoint", address, rule);
    let (right, wrong) = if tls { ("https://", "http://") } else { ("http://", "https://") };
    let rest = address.trim();
    if rest.starts_with(wrong) {
        return Err(invalid(if tls {
            "must begin with https:// or with the host: this client speaks TLS only"
        } else {
            "is for TLS, which needs the certificate of the cluster's authority (--ca)"
        }));
    }
    let rest = rest.strip_prefix(right).unwrap_or(rest);
    let rest = rest.strip_suffix('/').unwrap_or(rest);
    let uri: tonic::codegen::http::Uri =
        format!("http://{rest}").parse().map_err(|_| invalid("must be host:port, like 127.0.0.1:7401"))?;
    match uri.port_u16() {
        Some(port) if port != 0 && uri.path() == "/" && uri.query().is_none() && !rest.contains('@') => {
            Ok(rest.to_ascii_lowercase())
        }
        _ => Err(invalid("must be host:port, like 127.0.0.1:7401")),
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::proto::v1::Member;

    use super::{super::failures::Ended, *};

    fn endpoints(named: &[&str]) -> Endpoints {
        let named: Vec<String> = named.iter().map(|name| (*name).to_owned()).collect();
        Endpoints::new(&named, (1, true), None, Arc::new(|endpoint: transport::Endpoint| endpoint.connect_lazy()))
            .unwrap()
    }

    fn status(node_id: u64, leader_id: u64, members: &[(u64, &str)]) -> StatusResponse {
        let member = |(node_id, address): &(u64, &str)| Member {
            node_id: *node_id,
            client_address: (*address).into(),
            voter: true,
            ..Member::default()
        };
        StatusResponse { node_id, leader_id, members: members.iter().map(member).collect(), ..Default::default() }
    }

    fn addresses(endpoints: &Endpoints) -> Vec<String> {
        endpoints.all().iter().map(|endpoint| endpoint.address.clone()).collect()
    }

    #[test]
    fn addresses_are_host_and_port() {
        for (given, meant) in
            [("127.0.0.1:7401", "127.0.0.1:7401"), (" http://Node1:7401/ ", "node1:7401"), ("[::1]:7401", "[::1]:7401")]
        {
            assert_eq!(normal(given, false).unwrap(), meant);
        }
        assert_eq!(normal("https://Node1:7401", true).unwrap(), "node1:7401");
        assert!(normal("http://node1:7401", true).is_err());
        for wrong in ["", "a", "a:", "a:0", "a:b", "a:99999", "https://a:1", "http://a:1/x", "a:1?x", "u@a:1", "a b:1"]
        {
            assert!(matches!(normal(wrong, false), Err(Error::InvalidArgument { .. })), "{wrong}");
        }
    }

    #[tokio::test]
    async fn members_are_learned_and_forgotten_but_named_endpoints_stay() {
        let endpoints = endpoints(&["gate:1", "gate:1", "b:1"]);
        assert_eq!(addresses(&endpoints), ["gate:1", "b:1"]);
        let gate = endpoints.at("gate:1").unwrap();
        endpoints.learn(&gate, &status(1, 3, &[(1, "a:1"), (2, "b:1"), (3, "c:1")]));
        assert_eq!(addresses(&endpoints), ["gate:1", "b:1", "c:1"], "gate:1 is node 1 already");
        assert_eq!(endpoints.leader().as_deref(), Some("c:1"));
        endpoints.learn(&gate, &status(1, 1, &[(1, "a:1"), (2, "b:1"), (4, "d:1")]));
        assert_eq!(addresses(&endpoints), ["gate:1", "b:1", "d:1"]);
        assert_eq!(endpoints.leader().as_deref(), Some("gate:1"));
        assert!(endpoints.leader_is(4));
        assert!(!endpoints.leader_is(3));
        assert_eq!(endpoints.leader().as_deref(), Some("d:1"));
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_is_preferred_and_those_that_failed_come_last() {
        let endpoints = endpoints(&["a:1", "b:1", "c:1"]);
        assert!(endpoints.leader_is_at("b:1"));
        let choose = |preference, failed: &[Arc<Endpoint>]| {
            let mut tried = Tried::default();
            failed
                .iter()
                .for_each(|failed| tried.note(&failed.address, &Error::Unknown("silence".into()), Ended::Silent));
            endpoints.choose(&preference, &tried).unwrap()
        };
        let leader = choose(Preference::Leader, &[]);
        assert_eq!(leader.address, "b:1");
        leader.failed();
        let second = choose(Preference::Leader, &[]);
        assert_ne!(second.address, "b:1");
        let third = choose(Preference::Any, std::slice::from_ref(&second));
        assert!(third.address != second.address && third.address != leader.address);
        second.failed();
        third.failed();
        third.failed();
        leader.failed();
        assert_eq!(
            choose(Preference::Any, &[]).address,
            second.address,
            "the first to have rested, as the last resort"
        );
        tokio::time::advance(2 * FIRST_REST).await;
        assert_eq!(choose(Preference::Leader, &[]).address, "b:1");
        let mut seen: Vec<_> = (0..3).map(|_| choose(Preference::Any, &[]).address.clone()).collect();
        seen.sort();
        assert_eq!(seen, ["a:1", "b:1", "c:1"]);
    }
}
