//! A switch in this process. It forwards frames between its ports, and may drop, delay, throttle, duplicate, reorder or damage them; each
//! direction of each link has its own rules. It runs in its own thread, so that it and the measuring clients do not delay each
//! other.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BinaryHeap},
    sync::{Arc, Mutex},
    thread::JoinHandle,
    time::Duration,
};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use tokio::{
    sync::{mpsc, oneshot},
    time::Instant,
};
use tun_rs::AsyncDevice;

use super::frame;

/// Rules for one direction of a link. Probabilities are from 0 to 1.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Link {
    pub cut: bool,
    pub delay: Duration,
    /// Upper bound of a random additional delay.
    pub jitter: Duration,
    pub loss: f64,
    pub duplicate: f64,
    /// Probability that a frame is held back, so that later ones overtake it.
    pub reorder: f64,
    /// Probability that one bit changes while the checksum stays valid.
    pub damage: f64,
    pub bits_per_second: Option<u64>,
    /// Larger IP packets are dropped silently, without an ICMP message.
    pub max_packet_bytes: Option<u64>,
}

/// How long a frame is held back.
const HELD_BACK: Duration = Duration::from_millis(15);
/// A frame that would wait longer for a throttled link is dropped.
const MAX_QUEUE: Duration = Duration::from_millis(100);
const ETHERNET_HEADER_BYTES: usize = 14;

struct Shared {
    /// When each throttled link will have drained its queue.
    busy_until: BTreeMap<(usize, usize), Instant>,
    links: BTreeMap<(usize, usize), Link>,
    rng: StdRng,
    /// The port at which each MAC address was seen.
    addresses: BTreeMap<[u8; 6], usize>,
}

/// A running switch. Its devices disappear when it is dropped.
pub struct Switch {
    shared: Arc<Mutex<Shared>>,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// A delayed frame; ordered by time.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Late {
    at: Instant,
    /// Keeps the order of frames with the same time.
    number: u64,
    port: usize,
    frame: Vec<u8>,
}

impl Switch {
    /// Starts a switch between the devices that `open` creates, in their order.
    pub fn start(open: impl FnOnce() -> Vec<AsyncDevice> + Send + 'static, seed: u64) -> Self {
        let shared = Shared {
            busy_until: BTreeMap::new(),
            links: BTreeMap::new(),
            rng: StdRng::seed_from_u64(seed),
            addresses: BTreeMap::new(),
        };
        let shared = Arc::new(Mutex::new(shared));
        let (stop, stopped) = oneshot::channel();
        let (opened, ready) = std::sync::mpsc::channel();
        let of_thread = shared.clone();
        let thread = std::thread::spawn(move || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
            runtime.block_on(async move {
                let ports = Arc::new(open());
                let (late, queue) = mpsc::unbounded_channel();
                tokio::spawn(deliver_late(ports.clone(), queue));
                for port in 0..ports.len() {
                    tokio::spawn(forward(port, ports.clone(), of_thread.clone(), late.clone()));
                }
                opened.send(()).unwrap();
                let _ = stopped.await;
            });
        });
        ready.recv().expect("the switch has its devices");
        Self { shared, stop: Some(stop), thread: Some(thread) }
    }

    /// Sets the rules for one direction of a link.
    pub fn set(&self, from: usize, to: usize, link: Link) {
        self.shared.lock().unwrap().links.insert((from, to), link);
    }

    /// Removes all rules: all frames pass again.
    pub fn clear(&self) {
        self.shared.lock().unwrap().links.clear();
    }
}

impl Drop for Switch {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Forwards the frames that arrive at one port.
async fn forward(
    from: usize,
    ports: Arc<Vec<AsyncDevice>>,
    shared: Arc<Mutex<Shared>>,
    late: mpsc::UnboundedSender<Late>,
) {
    let mut buffer = vec![0; 65_536];
    let mut number = from as u64;
    loop {
        let Ok(length) = ports[from].recv(&mut buffer).await else {
            // The device is down while its namespace is created or removed.
            tokio::time::sleep(Duration::from_millis(5)).await;
            continue;
        };
        let frame = &buffer[..length];
        if length < ETHERNET_HEADER_BYTES {
            continue;
        }
        let targets = shared.lock().unwrap().targets(from, frame, ports.len());
        for to in targets {
            let copies = shared.lock().unwrap().copies(from, to, frame);
            for (delay, frame) in copies {
                if delay.is_zero() {
                    // A device that is down loses frames, as a real network does.
                    let _ = ports[to].send(&frame).await;
                } else {
                    number += 1_000;
                    let _ = late.send(Late { at: Instant::now() + delay, number, port: to, frame });
                }
            }
        }
    }
}

async fn deliver_late(ports: Arc<Vec<AsyncDevice>>, mut queue: mpsc::UnboundedReceiver<Late>) {
    let mut waiting: BinaryHeap<Reverse<Late>> = BinaryHeap::new();
    loop {
        let next = waiting.peek().map(|Reverse(late)| late.at);
        tokio::select! {
            late = queue.recv() => {
                let Some(late) = late else { return };
                waiting.push(Reverse(late));
            }
            () = tokio::time::sleep_until(next.unwrap_or_else(Instant::now)), if next.is_some() => {
                if let Some(Reverse(late)) = waiting.pop() {
                    let _ = ports[late.port].send(&late.frame).await;
                }
            }
        }
    }
}

impl Shared {
    /// The ports to which a frame goes: the one where its target address was seen, or else all others.
    fn targets(&mut self, from: usize, frame: &[u8], ports: usize) -> Vec<usize> {
        let address = |at: usize| -> [u8; 6] { frame[at..at + 6].try_into().unwrap() };
        self.addresses.insert(address(6), from);
        match self.addresses.get(&address(0)) {
            Some(port) => vec![*port],
            None => (0..ports).filter(|port| *port != from).collect(),
        }
    }

    /// The copies of a frame that come out at the other end, with their delays.
    fn copies(&mut self, from: usize, to: usize, frame: &[u8]) -> Vec<(Duration, Vec<u8>)> {
        let link = self.links.get(&(from, to)).copied().unwrap_or_default();
        if link == Link::default() || !frame::is_ipv4(frame) {
            return vec![(Duration::ZERO, frame.to_vec())];
        }
        let is_too_large = link.max_packet_bytes.is_some_and(|max| (frame.len() - ETHERNET_HEADER_BYTES) as u64 > max);
        if link.cut || is_too_large || self.rng.random_bool(link.loss) {
            return Vec::new();
        }
        let mut queued = Duration::ZERO;
        if let Some(bits_per_second) = link.bits_per_second {
            let now = Instant::now();
            let busy_until = self.busy_until.entry((from, to)).or_insert(now);
            queued = busy_until.saturating_duration_since(now);
            if queued > MAX_QUEUE {
                return Vec::new();
            }
            queued += Duration::from_secs_f64(frame.len() as f64 * 8.0 / bits_per_second as f64);
            *busy_until = now + queued;
        }
        let rng = &mut self.rng;
        let count = if rng.random_bool(link.duplicate) { 2 } else { 1 };
        let copy = |_| {
            let mut frame = frame.to_vec();
            let mut delay = queued + link.delay + link.jitter.mul_f64(rng.random());
            if rng.random_bool(link.reorder) {
                delay += HELD_BACK;
            }
            if rng.random_bool(link.damage) {
                frame::damage(&mut frame, rng);
            }
            (delay, frame)
        };
        (0..count).map(copy).collect()
    }
}
