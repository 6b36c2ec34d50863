//! Endpoint discovery and load balancing: where the cluster can be reached, and which endpoint to try next.
//!
//! The user configures some endpoints. More are learned from the nodes' lists of members, and forgotten when the
//! members leave. An endpoint that failed gets a cooldown, longer each time, during which others are tried first. If
//! all are cooling down, the one whose cooldown ends first is tried, so that no call fails only because of a cooldown.
//!
//! The client's idea of the leader is a guess, which every response refreshes. A wrong guess costs one more hop, since
//! followers forward writes.
//!
//! Stale reads and watches go to the nearest node, judged by the round-trip time of the periodic member list requests.
//! Nodes at about the same distance are used round-robin, so that the nodes of one site share the load.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use meshstore_api::{Error, Result, error::Cause, proto::v1::StatusResponse};
use tokio::time::Instant;

use super::{
    failures::FailedAttempts,
    pool::{Pool, PoolSettings},
};

const INITIAL_COOLDOWN: Duration = Duration::from_millis(100);
const MAX_COOLDOWN: Duration = Duration::from_secs(3);
/// An endpoint counts as near if its round-trip time exceeds the shortest by at most this much, or by at most 50%.
const NEAR_TOLERANCE: Duration = Duration::from_millis(5);
/// After a longer sample, the round-trip time estimate rises by the difference divided by this.
const ROUND_TRIP_RISE_DIVISOR: u32 = 8;
/// The estimate of a round trip is trusted after this many samples. The first includes the time to connect.
const TRUSTED_SAMPLES: usize = 2;

/// One address of a node, and its connections.
pub(crate) struct Endpoint {
    /// `host:port`.
    pub(crate) address: String,
    pub(crate) pool: Pool,
    cooldown: Mutex<Cooldown>,
    /// The estimated round trip; `None` until one was measured.
    round_trip: Mutex<Option<Duration>>,
    round_trip_samples: AtomicUsize,
}

/// The consecutive failures of an endpoint, and until when it is avoided.
#[derive(Default)]
struct Cooldown {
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
    /// One of the nearest endpoints, in rotation.
    Nearest,
    /// This endpoint and no other.
    Only(Arc<Endpoint>),
}

/// All known endpoints.
pub(crate) struct Endpoints {
    settings: PoolSettings,
    has_tls: bool,
    round_robin: AtomicUsize,
    /// How many times the list of members was polled.
    polls: AtomicUsize,
    table: Mutex<Table>,
}

/// The client's current view of the cluster.
#[derive(Default)]
struct Table {
    /// The configured endpoints come first, and are never removed.
    all: Vec<Arc<Endpoint>>,
    /// How many of `all` the user has configured.
    configured: usize,
    /// The endpoint of each member, by node id.
    nodes: BTreeMap<u64, Arc<Endpoint>>,
    leader: Option<Arc<Endpoint>>,
    /// The latest term for which a node has named the leader.
    term: u64,
    /// The cluster of the list of members, and how far the node that has reported it had applied the log.
    cluster_id: String,
    applied_index: u64,
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    // A poisoned lock is safe to use: no code panics while it holds one of these locks, so no change is left half done.
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Endpoints {
    pub(crate) fn new(configured: &[String], settings: PoolSettings) -> Result<Self> {
        let has_tls = settings.credentials.current().tls.is_some();
        let endpoints = Self {
            settings,
            has_tls,
            round_robin: AtomicUsize::new(0),
            polls: AtomicUsize::new(0),
            table: Mutex::default(),
        };
        for address in configured {
            let endpoint = endpoints.open(address)?;
            let mut table = lock(&endpoints.table);
            table.insert(endpoint);
            table.configured = table.all.len();
        }
        if lock(&endpoints.table).all.is_empty() {
            return Err(Error::invalid("endpoints", "", "at least one is needed, like 127.0.0.1:7401"));
        }
        Ok(endpoints)
    }

    fn open(&self, address: &str) -> Result<Arc<Endpoint>> {
        let address = normalize_address(address, self.has_tls)?;
        let pool = Pool::new(&address, self.settings.clone())?;
        Ok(Arc::new(Endpoint {
            address,
            pool,
            cooldown: Mutex::default(),
            round_trip: Mutex::default(),
            round_trip_samples: AtomicUsize::new(0),
        }))
    }

    /// The endpoint with this address, known or new.
    pub(crate) fn get_or_open(&self, address: &str) -> Result<Arc<Endpoint>> {
        let address = normalize_address(address, self.has_tls)?;
        if let Some(known) = lock(&self.table).find(&address) {
            return Ok(known);
        }
        self.open(&address)
    }

    /// All known endpoints, the configured ones first.
    pub(crate) fn all(&self) -> Vec<Arc<Endpoint>> {
        lock(&self.table).all.clone()
    }

    /// Whether any node has reported its status yet.
    pub(crate) fn knows_members(&self) -> bool {
        !lock(&self.table).nodes.is_empty()
    }

    /// The endpoints to poll for the list of members: one in rotation, and those whose round trip is not yet trusted. If all were
    /// polled, these polls would make up half of an idle engine's calls.
    pub(crate) fn next_to_poll(&self) -> Vec<Arc<Endpoint>> {
        let all = self.all();
        let rotation = self.polls.fetch_add(1, Ordering::Relaxed) % all.len().max(1);
        let is_due = |position: usize, endpoint: &Endpoint| {
            position == rotation || endpoint.round_trip_samples.load(Ordering::Relaxed) < TRUSTED_SAMPLES
        };
        (0..).zip(all).filter_map(|(position, endpoint)| is_due(position, &endpoint).then_some(endpoint)).collect()
    }

    /// Chooses the endpoint for the next attempt, given the failed attempts of this call.
    pub(crate) fn choose(&self, preference: &Preference, failures: &FailedAttempts) -> Result<Arc<Endpoint>> {
        let table = lock(&self.table);
        match preference {
            Preference::Only(endpoint) => return Ok(endpoint.clone()),
            Preference::Leader => {
                if let Some(leader) = &table.leader
                    && leader.cooldown_until().is_none()
                {
                    return Ok(leader.clone());
                }
            }
            Preference::Any | Preference::Nearest => {}
        }
        let rotation = self.round_robin.fetch_add(1, Ordering::Relaxed);
        best_endpoint(&table.all, preference, failures, rotation)
            .ok_or_else(|| Error::unavailable(Cause::Unreachable, "no endpoint is known"))
    }

    /// Records the leader's address, as another node reported it. Returns false if it is not a usable address.
    pub(crate) fn set_leader_address(&self, address: &str) -> bool {
        let Ok(endpoint) = self.get_or_open(address) else { return false };
        let mut table = lock(&self.table);
        table.insert(endpoint.clone());
        table.leader = Some(endpoint);
        true
    }

    /// Records the id of the leader that a response named. Returns false if the address of that node is not known.
    pub(crate) fn set_leader_id(&self, node_id: u64) -> bool {
        let mut table = lock(&self.table);
        match table.nodes.get(&node_id).cloned() {
            Some(endpoint) => {
                table.leader = Some(endpoint);
                true
            }
            None => false,
        }
    }

    /// Whether this endpoint is the presumed leader, or no leader is known.
    pub(crate) fn may_be_leader(&self, endpoint: &Endpoint) -> bool {
        lock(&self.table).leader.as_ref().is_none_or(|leader| leader.address == endpoint.address)
    }

    /// The address of the presumed leader.
    #[cfg(test)]
    pub(crate) fn leader(&self) -> Option<String> {
        lock(&self.table).leader.as_ref().map(|leader| leader.address.clone())
    }

    /// Forgets the presumed leader, if it is this endpoint.
    pub(crate) fn forget_leader(&self, endpoint: &Endpoint) {
        let mut table = lock(&self.table);
        if table.leader.as_ref().is_some_and(|leader| leader.address == endpoint.address) {
            table.leader = None;
        }
    }

    /// Updates endpoints and leader from a node's status.
    pub(crate) fn update_from_status(&self, from: &Arc<Endpoint>, status: &StatusResponse) {
        let mut members = Vec::new();
        for member in &status.members {
            // A member without a usable address can still be reached through the others.
            members.extend(self.get_or_open(&member.client_address).ok().map(|endpoint| (member.node_id, endpoint)));
        }
        let mut table = lock(&self.table);
        // The address that was called is known to reach this node, whatever address the node reports for itself.
        table.nodes.insert(status.node_id, from.clone());
        if !status.cluster_id.is_empty() && table.cluster_id != status.cluster_id {
            // The log of a restored cluster is not comparable with that of its predecessor.
            table.cluster_id.clone_from(&status.cluster_id);
            table.applied_index = 0;
            table.term = 0;
        }
        // A node that is replaying its log reports the members of the past, which may all be gone.
        if status.applied_index < table.applied_index {
            members.clear();
        }
        if !members.is_empty() {
            table.applied_index = status.applied_index;
            let configured = table.configured;
            table.all.truncate(configured);
            table.nodes.retain(|id, _| status.members.iter().any(|member| member.node_id == *id));
        }
        for (id, endpoint) in members {
            // Prefers the address that the user gave for this node: it works from here, while the reported one may not.
            let configured = table.nodes.get(&id).filter(|known| table.is_configured(known)).cloned();
            let preferred = configured.unwrap_or(endpoint);
            table.nodes.insert(id, preferred.clone());
            table.insert(preferred);
        }
        if status.term >= table.term {
            table.term = status.term;
            table.leader = table.nodes.get(&status.leader_id).cloned();
        }
    }
}

impl Table {
    fn insert(&mut self, endpoint: Arc<Endpoint>) {
        if !self.all.iter().any(|known| known.address == endpoint.address) {
            self.all.push(endpoint);
        }
    }

    fn is_configured(&self, endpoint: &Endpoint) -> bool {
        self.all.iter().take(self.configured).any(|configured| configured.address == endpoint.address)
    }

    fn find(&self, address: &str) -> Option<Arc<Endpoint>> {
        self.all.iter().chain(self.nodes.values()).find(|endpoint| endpoint.address == address).cloned()
    }
}

impl Endpoint {
    /// Records how long the endpoint took to respond. A long sample may be caused by load or by connection setup, but a
    /// short one is always genuine. So the estimate falls at once and rises slowly.
    pub(crate) fn record_round_trip(&self, sample: Duration) {
        self.round_trip_samples.fetch_add(1, Ordering::Relaxed);
        let mut estimate = lock(&self.round_trip);
        *estimate = Some(match *estimate {
            Some(known) if known < sample => known + (sample - known) / ROUND_TRIP_RISE_DIVISOR,
            _ => sample,
        });
    }

    /// A key that sorts near endpoints first. It is zero for all that are about as near as `shortest`, and for all if that is
    /// `None`.
    fn distance(&self, shortest: Option<Duration>) -> Duration {
        let Some(shortest) = shortest else { return Duration::ZERO };
        let round_trip = lock(&self.round_trip).unwrap_or(Duration::MAX);
        round_trip.saturating_sub(shortest + NEAR_TOLERANCE.max(shortest / 2))
    }

    /// The end of the current cooldown, if there is one.
    pub(crate) fn cooldown_until(&self) -> Option<Instant> {
        lock(&self.cooldown).until.filter(|until| *until > Instant::now())
    }

    /// Starts a cooldown, because the endpoint did not respond.
    pub(crate) fn record_failure(&self) {
        let mut cooldown = lock(&self.cooldown);
        let duration = INITIAL_COOLDOWN.saturating_mul(1 << cooldown.failures.min(10)).min(MAX_COOLDOWN);
        cooldown.failures = cooldown.failures.saturating_add(1);
        cooldown.until = Some(Instant::now() + duration);
    }

    /// Ends the cooldown, because the endpoint responded.
    pub(crate) fn record_success(&self) {
        *lock(&self.cooldown) = Cooldown::default();
    }
}

/// The candidate to try next. Prefers those without a cooldown, then those that failed least often, then the cooldown that ends
/// first, then, for [`Preference::Nearest`], the near ones. `rotation` rotates among equals.
pub(crate) fn best_endpoint(
    candidates: &[Arc<Endpoint>],
    preference: &Preference,
    failures: &FailedAttempts,
    rotation: usize,
) -> Option<Arc<Endpoint>> {
    let shortest = match preference {
        Preference::Nearest => candidates.iter().filter_map(|endpoint| *lock(&endpoint.round_trip)).min(),
        _ => None,
    };
    let (front, back) = candidates.split_at(rotation % candidates.len().max(1));
    let best = back.iter().chain(front).min_by_key(|endpoint| {
        let cooldown = endpoint.cooldown_until();
        (cooldown.is_some(), failures.count_at(&endpoint.address), cooldown, endpoint.distance(shortest))
    });
    best.cloned()
}

/// Reduces an address, which may be written as a URL, to `host:port`.
fn normalize_address(address: &str, tls: bool) -> Result<String> {
    let invalid = |rule: &str| Error::invalid("endpoint", address, rule);
    let (scheme, other_scheme) = if tls { ("https://", "http://") } else { ("http://", "https://") };
    let authority = address.trim();
    if authority.starts_with(other_scheme) {
        return Err(invalid(if tls {
            "must begin with https:// or with the host: this client speaks TLS only"
        } else {
            "is for TLS, which needs the certificate of the cluster's CA (--ca)"
        }));
    }
    let authority = authority.strip_prefix(scheme).unwrap_or(authority);
    let authority = authority.strip_suffix('/').unwrap_or(authority);
    let uri: tonic::codegen::http::Uri =
        format!("http://{authority}").parse().map_err(|_| invalid("must be host:port, like 127.0.0.1:7401"))?;
    match uri.port_u16() {
        Some(port) if port != 0 && uri.path() == "/" && uri.query().is_none() && !authority.contains('@') => {
            Ok(authority.to_ascii_lowercase())
        }
        _ => Err(invalid("must be host:port, like 127.0.0.1:7401")),
    }
}

#[cfg(test)]
mod tests {
    use meshstore_api::proto::v1::Member;

    use super::{super::failures::FailureKind, *};
    use crate::credentials::{CredentialProvider, Sources};

    fn endpoints(configured: &[&str]) -> Endpoints {
        let configured: Vec<String> = configured.iter().map(|name| (*name).to_owned()).collect();
        let settings = PoolSettings {
            connect: Arc::new(|endpoint| endpoint.connect_lazy()),
            credentials: CredentialProvider::start(Sources::default()).unwrap(),
            connections: 1,
            streaming: true,
        };
        Endpoints::new(&configured, settings).unwrap()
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
        for (input, expected) in
            [("127.0.0.1:7401", "127.0.0.1:7401"), (" http://Node1:7401/ ", "node1:7401"), ("[::1]:7401", "[::1]:7401")]
        {
            assert_eq!(normalize_address(input, false).unwrap(), expected);
        }
        assert_eq!(normalize_address("https://Node1:7401", true).unwrap(), "node1:7401");
        assert!(normalize_address("http://node1:7401", true).is_err());
        for invalid in
            ["", "a", "a:", "a:0", "a:b", "a:99999", "https://a:1", "http://a:1/x", "a:1?x", "u@a:1", "a b:1"]
        {
            assert!(matches!(normalize_address(invalid, false), Err(Error::InvalidArgument { .. })), "{invalid}");
        }
    }

    #[tokio::test]
    async fn endpoints_are_polled_in_rotation_once_their_round_trips_are_known() {
        let endpoints = endpoints(&["a:1", "b:1", "c:1"]);
        let poll_while_c_is_down = || {
            let polled = endpoints.next_to_poll();
            for endpoint in polled.iter().filter(|endpoint| endpoint.address != "c:1") {
                endpoint.record_round_trip(Duration::from_millis(1));
            }
            polled.iter().map(|endpoint| &endpoint.address[..1]).collect::<String>()
        };
        assert_eq!([(); 5].map(|()| poll_while_c_is_down()), ["abc", "abc", "c", "ac", "bc"]);
    }

    #[tokio::test]
    async fn members_are_added_and_removed_but_configured_endpoints_stay() {
        let endpoints = endpoints(&["gate:1", "gate:1", "b:1"]);
        assert_eq!(addresses(&endpoints), ["gate:1", "b:1"]);
        let gate = endpoints.get_or_open("gate:1").unwrap();
        endpoints.update_from_status(&gate, &status(1, 3, &[(1, "a:1"), (2, "b:1"), (3, "c:1")]));
        assert_eq!(addresses(&endpoints), ["gate:1", "b:1", "c:1"], "gate:1 is node 1 already");
        assert_eq!(endpoints.leader().as_deref(), Some("c:1"));
        endpoints.update_from_status(&gate, &status(1, 1, &[(1, "a:1"), (2, "b:1"), (4, "d:1")]));
        assert_eq!(addresses(&endpoints), ["gate:1", "b:1", "d:1"]);
        assert_eq!(endpoints.leader().as_deref(), Some("gate:1"));
        assert!(endpoints.set_leader_id(4));
        assert!(!endpoints.set_leader_id(3));
        assert_eq!(endpoints.leader().as_deref(), Some("d:1"));
    }

    #[tokio::test]
    async fn the_members_of_a_node_that_is_behind_are_ignored_unless_the_cluster_is_another() {
        let endpoints = endpoints(&["a:1"]);
        let node = endpoints.get_or_open("e:1").unwrap();
        let report = |cluster_id: &str, applied_index, members| {
            let status = StatusResponse { cluster_id: cluster_id.into(), applied_index, ..status(5, 0, members) };
            endpoints.update_from_status(&node, &status);
            addresses(&endpoints)
        };
        assert_eq!(report("first", 90, &[(4, "d:1"), (5, "e:1")]), ["a:1", "d:1", "e:1"]);
        assert_eq!(report("first", 7, &[(1, "a:1"), (2, "b:1")]), ["a:1", "d:1", "e:1"]);
        assert_eq!(report("restored", 7, &[(5, "e:1")]), ["a:1", "e:1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn near_endpoints_use_round_robin_and_far_ones_are_fallbacks() {
        let endpoints = endpoints(&["far:1", "a:1", "b:1", "farther:1", "unmeasured:1"]);
        let endpoint = |address| endpoints.get_or_open(address).unwrap();
        let chosen = || {
            let choose =
                |_| endpoints.choose(&Preference::Nearest, &FailedAttempts::default()).unwrap().address.clone();
            (0..5).map(choose).collect::<std::collections::BTreeSet<_>>().into_iter().collect::<Vec<_>>()
        };
        assert_eq!(chosen().len(), 5, "nothing is measured yet");
        for (address, ms) in [("far:1", 80), ("a:1", 1), ("b:1", 4), ("farther:1", 150)] {
            endpoint(address).record_round_trip(Duration::from_millis(ms));
        }
        assert_eq!(chosen(), ["a:1", "b:1"]);
        endpoint("a:1").record_round_trip(Duration::from_millis(30));
        assert_eq!(chosen(), ["a:1", "b:1"], "one slow answer does not make it far");
        endpoint("a:1").record_failure();
        endpoint("b:1").record_failure();
        assert_eq!(chosen(), ["far:1"]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_leader_is_preferred_and_those_that_failed_come_last() {
        let endpoints = endpoints(&["a:1", "b:1", "c:1"]);
        assert!(endpoints.set_leader_address("b:1"));
        let choose = |preference, failed: &[Arc<Endpoint>]| {
            let mut failures = FailedAttempts::default();
            failed.iter().for_each(|failed| {
                failures.record(&failed.address, &Error::Unknown("silence".into()), FailureKind::TimedOut)
            });
            endpoints.choose(&preference, &failures).unwrap()
        };
        let leader = choose(Preference::Leader, &[]);
        assert_eq!(leader.address, "b:1");
        leader.record_failure();
        let second = choose(Preference::Leader, &[]);
        assert_ne!(second.address, "b:1");
        let third = choose(Preference::Any, std::slice::from_ref(&second));
        assert!(third.address != second.address && third.address != leader.address);
        second.record_failure();
        third.record_failure();
        third.record_failure();
        leader.record_failure();
        assert_eq!(
            choose(Preference::Any, &[]).address,
            second.address,
            "the first to have rested, as the last resort"
        );
        tokio::time::advance(2 * INITIAL_COOLDOWN).await;
        assert_eq!(choose(Preference::Leader, &[]).address, "b:1");
        let mut seen: Vec<_> = (0..3).map(|_| choose(Preference::Any, &[]).address.clone()).collect();
        seen.sort();
        assert_eq!(seen, ["a:1", "b:1", "c:1"]);
    }
}
