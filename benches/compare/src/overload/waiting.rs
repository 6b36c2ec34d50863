//! The CPU time of a node whose mail only waits, while one message per second passes through another mailbox.

use std::{fmt::Write as _, time::Duration};

use anyhow::Result;
use futures_util::future::try_join_all;
use meshstore::{
    Client,
    client::mailbox::{Mail, MailboxSettings, Subscription},
};
use tempfile::TempDir;
use tokio::time::sleep;

use crate::{
    Shared,
    systems::{Kind, Setup, System},
};

const MESSAGES: u32 = 200_000;
const BATCH: u32 = 1_000;
const DAY: Duration = Duration::from_secs(86_400);
/// The measurement takes this many windows, since an idle node uses only a few clock ticks in one.
const WINDOWS: u32 = 6;

/// Makes the message with a number.
type MakeMail = fn(u32) -> Mail;

/// The first is the idle node, with which the others are compared.
const KINDS: [(&str, u32, MakeMail); 6] = [
    ("none", 0, |_| Mail::new("shop", "away", "x")),
    ("ready", MESSAGES, |_| Mail::new("shop", "away", "x")),
    ("published", MESSAGES, |_| Mail::publication("shop", "news", "x")),
    ("half of them blocked by their key", MESSAGES, |n| {
        Mail::new("shop", "away", "x").with_ordering_key((n / 2).to_string())
    }),
    ("delayed", MESSAGES, |_| Mail::new("shop", "away", "x").with_delay(DAY)),
    ("with a time to live", MESSAGES, |_| Mail::new("shop", "away", "x").with_ttl(DAY)),
];

/// Each kind has a node of its own, and all are measured at the same time.
pub(super) async fn measure(shared: &Shared, window: Duration) -> Result<String> {
    let mut nodes = Vec::new();
    for (_, count, make) in KINDS {
        nodes.push(fill(shared, count, make).await?);
    }
    for (system, _) in &nodes {
        system.settle().await?;
    }
    let times = try_join_all(nodes.iter().map(|(system, _)| cpu_time(system, window * WINDOWS))).await?;
    let idle = times.first().copied().unwrap_or_default();
    let mut table = format!(
        "| {MESSAGES} waiting messages | CPU time in {:?} | × an idle node |\n|---|---:|---:|\n",
        window * WINDOWS
    );
    for ((name, ..), time) in KINDS.iter().zip(times) {
        writeln!(table, "| {name} | {time:.2?} | {:.2} |", time.div_duration_f64(idle))?;
    }
    Ok(table)
}

async fn fill(shared: &Shared, count: u32, make: MakeMail) -> Result<(System, TempDir)> {
    let home = shared.home()?;
    let system = System::start_with(Kind::Stream, Setup { nodes: 1, ..Setup::default() }, shared, home.path()).await?;
    let client = system.meshstore()?.connection(0)?;
    let away = client.mailbox("away");
    away.configure(MailboxSettings { max_age_ms: Some(2 * DAY.as_millis() as u64), ..MailboxSettings::default() })
        .await?;
    client.mailboxes().subscribe(Subscription::new("away", "news").with_max_pending(MESSAGES.into())).await?;
    for first in (0..count).step_by(BATCH as usize) {
        client.mailboxes().commit_mail((first..first + BATCH).map(make).collect::<Vec<_>>()).await?;
    }
    Ok((system, home))
}

async fn cpu_time(system: &System, length: Duration) -> Result<Duration> {
    let client = system.meshstore()?.connection(0)?;
    let before = system.cpu()?;
    for _ in 0..length.as_secs() {
        pass_one_message(&client).await?;
        sleep(Duration::from_secs(1)).await;
    }
    Ok(system.cpu()?.saturating_sub(before))
}

async fn pass_one_message(client: &Client) -> Result<()> {
    client.mailboxes().commit_mail(vec![Mail::new("shop", "other", "x").with_ordering_key("k")]).await?;
    Ok(client.mailbox("other").next().await?.ack().await.map(drop)?)
}
