//! Measures how long writes pause when the leader is killed, shut down, or transfers its leadership. It prints the results, and
//! fails only if data is lost.

use meshstore_check::report::quantile;
use std::{
    path::Path,
    time::{Duration, Instant},
};

use super::{
    cluster::{Cluster, LIMIT, Settings, fresh, within},
    network::Link,
    writers::{Writers, check_all},
};

/// Starts three nodes with the default settings and this round-trip time between them. If the round-trip time is zero,
/// they run without namespaces.
pub async fn apart(distance: Duration, logs: &Path) -> Cluster {
    let settings = Settings { storage: "", raft: "", network: !distance.is_zero(), ..Settings::plain(3) };
    let mut cluster = Cluster::new(&settings, logs);
    if let Some(network) = &cluster.network {
        network.set_all(Link { delay: distance / 2, ..Link::default() });
    }
    let started = Instant::now();
    cluster.start_all().await.unwrap_or_else(|error| panic!("{distance:?} apart: {error}"));
    println!("{distance:?} apart: ready after {:.1} s", started.elapsed().as_secs_f64());
    cluster
}

pub async fn measure(rounds: u64, distance: Duration, out: &Path) {
    let mut cluster = apart(distance, &fresh(out.join("failover"))).await;
    let mut writers = Writers::start(&cluster, 0);
    writers.more(500).await.unwrap();
    let mut killed = Vec::new();
    let mut stopped = Vec::new();
    let mut handed_over = Vec::new();
    for round in 0..rounds {
        killed.push(round_of(&mut cluster, &mut writers, Loss::Kill).await);
        stopped.push(round_of(&mut cluster, &mut writers, Loss::Stop).await);
        handed_over.push(round_of(&mut cluster, &mut writers, Loss::Transfer).await);
        if (round + 1) % 10 == 0 || round + 1 == rounds {
            eprintln!("{} of {rounds} rounds", round + 1);
        }
    }
    println!("{}", line("SIGKILL of the leader, until a write that began afterwards is acknowledged", killed));
    println!("{}", line("SIGTERM of the leader, longest time without an acknowledgement", stopped));
    println!("{}", line("member transfer, longest time without an acknowledgement", handed_over));
    let ledger = writers.finish().await;
    let wrong = check_all(&cluster, &ledger).await;
    assert!(wrong.is_empty(), "{wrong:?}");
}

/// How the leader is lost.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Loss {
    Kill,
    Stop,
    Transfer,
}

/// Makes the cluster lose its leader once. Returns how long writes paused.
async fn round_of(cluster: &mut Cluster, writers: &mut Writers, loss: Loss) -> Duration {
    writers.more(300).await.unwrap();
    let leader = within(LIMIT, async || cluster.leader().await).await.expect("a leader");
    let still = if loss == Loss::Kill {
        cluster.kill(&[leader]);
        let at = Instant::now();
        writers.acknowledged_after(at).await.unwrap() - at
    } else {
        writers.forget_pauses();
        match loss {
            Loss::Transfer => drop(cluster.client(LIMIT).cluster().transfer_leadership(0).await.unwrap()),
            _ => cluster.node(leader).terminate().await.unwrap(),
        }
        writers.more(50).await.unwrap();
        writers.longest_pause()
    };
    cluster.start_all().await.unwrap();
    still
}

fn line(description: &str, mut all: Vec<Duration>) -> String {
    all.sort();
    let ns: Vec<u64> = all.iter().map(|pause| pause.as_nanos() as u64).collect();
    let quantile_ms = |part: f64| quantile(&ns, part).unwrap_or_default() as f64 / 1e6;
    format!(
        "{description}, {} rounds: median {:.0} ms, p95 {:.0} ms, longest {:.0} ms, shortest {:.0} ms",
        all.len(),
        quantile_ms(0.5),
        quantile_ms(0.95),
        quantile_ms(1.0),
        quantile_ms(0.0)
    )
}
