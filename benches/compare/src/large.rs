//! Finds calls that scale badly with the amount of data. One client times the same calls on a node with a large data
//! set, and on a node with a tenth as much.

use std::{fs, ops::Range, time::Duration};

use anyhow::{Context, Result, ensure};
use clap::ValueEnum;
use futures_util::{TryStreamExt, stream};
use meshstore::{
    Client,
    client::{AuditFilter, Declaration, IndexSpec, PageRequest, Retention, SortField},
};
use serde_json::json;
use tokio::time::{Instant, sleep};

use crate::{
    Shared,
    load::{FOUND, GROUP, document, group, parts, value},
    processes::PATIENCE,
    report::{self, median},
    systems::{Kind, Setup, System, collection},
};

/// How many times a short call is repeated; the table shows the median.
const REPEATS: u64 = 200;
/// Size of a message, and of the text in a document.
const CONTENT_BYTES: usize = 32;
/// Calls in flight while the audit trail or the mailboxes are filled.
const FILL_CALLS: usize = 256;

/// What to fill.
#[derive(Debug, clap::Args)]
pub struct Large {
    /// Tables to measure [default: all]
    #[arg(long, value_delimiter = ',', value_name = "TABLE")]
    only: Vec<Subject>,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Subject {
    /// A million documents with three indexes
    Documents,
    /// Ten million operations in the audit trail
    Audit,
    /// 100,000 mailboxes with a message each
    Mailboxes,
}

impl Subject {
    fn size(self) -> u64 {
        match self {
            Self::Documents => 1_000_000,
            Self::Audit => 10_000_000,
            Self::Mailboxes => 100_000,
        }
    }
}

pub async fn run(shared: &Shared, plan: &Large) -> Result<()> {
    let mut text = format!(
        "# Ten times the size\n\n`{}`\n\n{}\n\nOne node and one client, with times in milliseconds. Steps that touch all records \
         are timed once; the others are medians of {REPEATS} calls.\n",
        report::command(),
        shared.environment(&[Kind::Stream])?,
    );
    fs::create_dir_all(&shared.out)?;
    for subject in if plan.only.is_empty() { Subject::value_variants() } else { &plan.only } {
        let size = subject.size();
        let small = measure(shared, *subject, size / 10).await?;
        let large = measure(shared, *subject, size).await?;
        text += &format!("\n| {subject:?} | {} | {size} | ratio |\n|---|---:|---:|---:|\n", size / 10);
        for (small, large) in small.iter().zip(&large) {
            text += &format!("| {} | {:.2} | {:.2} | {:.1} |\n", small.call, small.ms, large.ms, large.ms / small.ms);
        }
        fs::write(shared.out.join("large.md"), &text).context("cannot write the results")?;
    }
    print!("{text}");
    Ok(())
}

async fn measure(shared: &Shared, subject: Subject, size: u64) -> Result<Vec<Timing>> {
    eprintln!("{subject:?}: {size}");
    let home = shared.home()?;
    let system =
        System::start_with(Kind::Stream, Setup { nodes: 1, flush_after_s: 5, ..Setup::default() }, shared, home.path())
            .await?;
    let client = Client::connect(system.endpoints()).await?.with_deadline(PATIENCE);
    match subject {
        Subject::Documents => documents(&system, &client, size).await,
        Subject::Audit => audit(&system, &client, size).await,
        Subject::Mailboxes => mailboxes(&system, &client, size).await,
    }
}

struct Timing {
    call: &'static str,
    ms: f64,
}

/// Times a call once for each of the numbers.
async fn time(
    call: &'static str,
    numbers: impl IntoIterator<Item = u64>,
    make: impl AsyncFn(u64) -> Result<()>,
) -> Result<Timing> {
    let mut times = Vec::new();
    for number in numbers {
        let began = Instant::now();
        make(number).await.context(call)?;
        times.push(began.elapsed().as_secs_f64() * 1e3);
    }
    let ms = median(times).unwrap_or_default();
    eprintln!("  {call}: {ms:.2} ms");
    Ok(Timing { call, ms })
}

/// Numbers that are spread evenly below `size`.
fn samples(size: u64) -> impl Iterator<Item = u64> {
    (0..REPEATS).map(move |sample| sample * size / REPEATS)
}

async fn documents(system: &System, client: &Client, size: u64) -> Result<Vec<Timing>> {
    let documents = collection(client);
    let by_group = IndexSpec::of([SortField::ascending("group"), SortField::ascending("n")]);
    let indexes = [IndexSpec::ascending("number").unique(), by_group, IndexSpec::ascending("text")];
    documents.declare(indexes.into_iter().fold(Declaration::new(), Declaration::index)).await?;
    let make = |number| document(number, &group(number), CONTENT_BYTES);
    let fill = async |size| {
        for numbers in parts(size, CONTENT_BYTES) {
            documents.insert_many(numbers.map(make)).await?;
        }
        Ok(())
    };
    let filled = time("insert all", [size], fill).await?;
    system.settle().await?;

    let find = async |number| {
        let find = documents.find(&json!({"group": group(number)}))?.sort_by_descending("n");
        ensure!(find.limit(FOUND as u32).page().await?.items.len() == FOUND);
        Ok(())
    };
    let count = async |number| {
        ensure!(documents.count(&json!({"group": group(number)})).await? == GROUP);
        Ok(())
    };
    let count_all = async |_| {
        ensure!(documents.count_text("{}".into()).await? == size);
        Ok(())
    };
    let delete = async |number| {
        ensure!(documents.delete(&json!({"number": number})).await? == 1);
        Ok(())
    };
    let insert = async |number| Ok(documents.insert(&make(number)).await.map(drop)?);
    Ok(vec![
        filled,
        time("find 10 by an index", samples(size), find).await?,
        time("count 1,000 by an index", samples(size), count).await?,
        time("count with an empty filter", samples(size), count_all).await?,
        time("delete one", samples(size), delete).await?,
        time("insert one", samples(size), insert).await?,
    ])
}

async fn audit(system: &System, client: &Client, size: u64) -> Result<Vec<Timing>> {
    let documents = collection(client);
    documents.declare(Declaration::new()).await?;
    let read = async |_| documents.count_text(String::new()).await.map(drop);
    let fill = |numbers: Range<u64>| stream::iter(numbers.map(Ok)).try_for_each_concurrent(FILL_CALLS, read);
    fill(0..size / 2).await?;
    let trail = client.audit();
    let halfway_ms = trail.last(&AuditFilter::default(), 1).await?.pop().map(|last| last.entry.at_ms);
    fill(size / 2..size).await?;
    system.settle().await?;

    let last_before = async |until_ms| {
        ensure!(trail.last(&AuditFilter { until_ms, ..AuditFilter::default() }, 100).await?.len() == 100);
        Ok(())
    };
    let since = async |_| {
        let filter = AuditFilter { since_ms: halfway_ms, ..AuditFilter::default() };
        let mut page = trail.list(&filter, PageRequest { limit: 100, cursor: String::new() }).await?;
        while page.items.is_empty() {
            ensure!(!page.next_cursor.is_empty());
            page = trail.list(&filter, PageRequest { limit: 100, cursor: page.next_cursor }).await?;
        }
        Ok(())
    };
    let verify = async |size| {
        let found = trail.verify("", |_| {}).await?;
        ensure!(found.flaws.is_empty() && found.operations + found.unsealed >= size, "{found:?}");
        Ok(())
    };
    let insert = async |number| Ok(documents.insert(&json!({"number": number})).await.map(drop)?);
    Ok(vec![
        time("the last 100", samples(size), async |_| last_before(None).await).await?,
        time("the last 100 before a time", samples(size), async |_| last_before(halfway_ms).await).await?,
        time("the first 100 since a time", samples(size), since).await?,
        time("an audited insert", samples(size), insert).await?,
        time("verify all", [size], verify).await?,
    ])
}

async fn mailboxes(system: &System, client: &Client, size: u64) -> Result<Vec<Timing>> {
    let name = |number: u64| format!("node-{number:06}");
    let mailboxes = client.mailboxes();
    let sender = client.mailbox("sender");
    let send = async |number| Ok(sender.send(name(number), value(number, CONTENT_BYTES)).await.map(drop)?);
    stream::iter((0..size).map(Ok)).try_for_each_concurrent(FILL_CALLS, send).await?;
    system.settle().await?;

    let consume = async |number| Ok(client.mailbox(name(number)).next().await?.ack().await.map(drop)?);
    let status = async |number| Ok(client.mailbox(name(number)).status().await.map(drop)?);
    let first_page = async || mailboxes.list("", PageRequest { limit: 100, cursor: String::new() }).await;
    let expire = async |_| {
        client.retention().set(None, Retention { max_age_ms: Some(1_000), max_count: None }).await?;
        while !first_page().await?.items.is_empty() {
            sleep(Duration::from_millis(100)).await;
        }
        Ok(())
    };
    Ok(vec![
        time("send", samples(size), send).await?,
        time("receive and acknowledge", samples(size), consume).await?,
        time("status of one", samples(size), status).await?,
        time("list 100", samples(size), async |_| Ok(first_page().await.map(drop)?)).await?,
        time("a retention rule empties all", [size], expire).await?,
    ])
}
