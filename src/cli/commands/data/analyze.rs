//! `meshstore data analyze`: query statistics (slow queries) from all nodes, the growth of collections, and suggestions.

use clap::{Args, ValueEnum};
use meshstore_client::{ClusterWide, CollectionSize, PastSize, Queries, ShapeUse};
use meshstore_platform::Environment;
use serde_json::{Value as Json, json};

use super::{
    retention::format_age,
    suggest::{Suggestion, UnusedIndex, group_digits, suggest, unused},
};
use crate::{
    failure::Failure,
    input::sort_order::format_fields,
    output::{Output, cell, table, time},
    session::Session,
};

const DAY_MS: u64 = 86_400_000;

/// The output format.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    Text,
    Json,
}

/// How many query shapes a table on a terminal has by default.
const TERMINAL_SHAPES: usize = 20;

#[derive(Args, Debug)]
#[command(after_help = "\
            Each node keeps statistics of its queries since it started. Queries that differ only in their values \
            have the same shape and are counted together. Shapes that took the most time in total come first.\n\n\
            The growth of collections is recorded daily.\n\n\
            Examples:\n  \
            meshstore data analyze\n  \
            meshstore data analyze --service shop --output json")]
pub(crate) struct Analyze {
    /// Maximum number of query shapes to show [default: all; 20 in a table on a terminal]
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
    /// Output format; json is the same as --json
    #[arg(long, value_enum, default_value = "text", hide_default_value = true)]
    output: Format,
}

/// Everything that `data analyze` prints.
struct Analysis {
    queries: ClusterWide<Queries>,
    sizes: Vec<CollectionSize>,
    unused: Vec<UnusedIndex>,
    suggestions: Vec<Suggestion>,
}

impl Analyze {
    pub(crate) async fn run(self, session: &Session, service: &str) -> Result<(), Failure> {
        let broker = session.reader()?.broker(service);
        let queries = broker.queries(service).await?;
        let sizes = broker.all_sizes(service).await?;
        let now_ms = Environment::real().clock.wall_ms();
        let unused = unused(&queries.found, &sizes);
        let suggestions = suggest(&queries.found, &sizes, &unused, now_ms);
        let mut analysis = Analysis { queries, sizes, unused, suggestions };
        let out = Output::new(session.out.json || self.output == Format::Json);
        if let Some(limit) = self.limit.or(out.is_text_on_terminal().then_some(TERMINAL_SHAPES)) {
            analysis.queries.found.shapes.truncate(limit);
        }
        out.print(&analysis.object(), || analysis.text())
    }
}

impl Analysis {
    fn object(&self) -> Json {
        let ClusterWide { found: Queries { since_ms, shapes, forgotten, .. }, nodes, silent: unreachable } =
            &self.queries;
        let unreachable: Vec<&str> = unreachable.iter().map(|(address, _)| address.as_str()).collect();
        let collections: Vec<Json> = self.sizes.iter().map(size_object).collect();
        let unused = self
            .unused
            .iter()
            .map(|usage| json!({ "collection": usage.collection, "index": usage.index, "since_ms": usage.since_ms }));
        let suggestions = self
            .suggestions
            .iter()
            .map(|Suggestion { description, command }| json!({ "what": description, "command": command }));
        json!({
            "since_ms": since_ms, "nodes": nodes, "silent": unreachable, "forgotten_shapes": forgotten,
            "queries": shapes.iter().map(shape_object).collect::<Vec<_>>(), "collections": collections,
            "unused_indexes": unused.collect::<Vec<_>>(), "suggestions": suggestions.collect::<Vec<_>>(),
        })
    }

    fn text(&self) -> String {
        let ClusterWide { found: Queries { since_ms, shapes, forgotten, .. }, nodes, silent: unreachable } =
            &self.queries;
        let nodes = if *nodes == 1 { "1 node".into() } else { format!("{nodes} nodes") };
        let mut parts = vec![match shapes.is_empty() {
            true => format!("No queries since {} ({nodes})", time(*since_ms)),
            false => {
                let columns = ["query", "filter", "sort", "calls", "mean", "p99", "max", "examined per result", "by"];
                format!("Queries since {} ({nodes})\n{}", time(*since_ms), table(&columns, shapes.iter().map(row)))
            }
        }];
        if *forgotten > 0 {
            parts.push(format!("{forgotten} other shapes were used so rarely that their statistics were dropped"));
        }
        let missing = unreachable
            .iter()
            .map(|(address, error)| format!("{address} does not respond, so its queries are missing here: {error}"));
        parts.extend(missing);
        if !self.sizes.is_empty() {
            let columns = ["collection", "documents", "bytes", "growth per day", "growth per week", "kept"];
            parts.push(format!("Collections\n{}", table(&columns, self.sizes.iter().map(size_row))));
        }
        if !self.unused.is_empty() {
            let row = |usage: &UnusedIndex| vec![cell(&usage.collection), cell(&usage.index), time(usage.since_ms)];
            let columns = ["collection", "index", "since"];
            parts.push(format!("Indexes that no query has used\n{}", table(&columns, self.unused.iter().map(row))));
        }
        let suggestion = |Suggestion { description, command }: &Suggestion| format!("* {description}\n  {command}");
        let suggestions: Vec<String> = self.suggestions.iter().map(suggestion).collect();
        parts.push(match suggestions.is_empty() {
            true => "Nothing to suggest".into(),
            false => format!("Suggestions\n{}", suggestions.join("\n")),
        });
        parts.join("\n\n")
    }
}

/// A duration with its unit, for display.
fn format_duration(us: u64) -> String {
    match us {
        0..1_000 => format!("{us} us"),
        1_000..1_000_000 => format!("{}.{} ms", us / 1_000, us % 1_000 / 100),
        _ => format!("{}.{} s", us / 1_000_000, us % 1_000_000 / 100_000),
    }
}

fn access_path(usage: &ShapeUse) -> String {
    match (usage.scans, usage.index.as_str()) {
        (0, "") => "ids".into(),
        (0, index) => index.into(),
        (scans, _) if scans == usage.times.calls() => "all documents".into(),
        (scans, "") => format!("all documents ({scans} times)"),
        (scans, index) => format!("{index}, all documents {scans} times"),
    }
}

fn row(usage: &ShapeUse) -> Vec<String> {
    let shape = &usage.shape;
    let times = &usage.times;
    let examined = match usage.returned {
        0 => format!("{} (no results)", usage.examined),
        returned => (usage.examined / returned).to_string(),
    };
    vec![
        cell(&format!("{} {}", shape.operation, shape.collection)),
        cell(&shape.filter),
        cell(&shape.sort),
        times.calls().to_string(),
        format_duration(times.mean_us()),
        format_duration(times.p99_us()),
        format_duration(times.max_us),
        examined,
        cell(&access_path(usage)),
    ]
}

fn shape_object(usage: &ShapeUse) -> Json {
    let shape = &usage.shape;
    let times = &usage.times;
    json!({
        "collection": shape.collection, "operation": shape.operation, "filter": shape.filter, "sort": shape.sort,
        "calls": times.calls(), "mean_us": times.mean_us(), "p99_us": times.p99_us(), "max_us": times.max_us,
        "examined": usage.examined, "returned": usage.returned, "scans": usage.scans,
        "index": Some(&usage.index).filter(|index| !index.is_empty()), "wanted_index": format_fields(&usage.wanted),
    })
}

fn size_object(size: &CollectionSize) -> Json {
    let growth = |earlier_size: &Option<PastSize>, period_ms| {
        earlier_size.as_ref().map(|earlier_size| {
            let (documents, bytes) = earlier_size.growth(&size.collection, period_ms);
            json!({ "documents": documents, "bytes": bytes })
        })
    };
    json!({
        "name": size.collection.name, "documents": size.collection.documents, "bytes": size.collection.bytes,
        "in_a_day": growth(&size.day_ago, DAY_MS), "in_a_week": growth(&size.week_ago, 7 * DAY_MS),
        "kept_ms": Some(size.kept_ms).filter(|kept_ms| *kept_ms > 0),
    })
}

fn size_row(size: &CollectionSize) -> Vec<String> {
    let growth = |earlier_size: &Option<PastSize>, period_ms| match earlier_size {
        None => "not known yet".into(),
        Some(earlier_size) => {
            let (documents, bytes) = earlier_size.growth(&size.collection, period_ms);
            format!("{documents:+} ({bytes:+} bytes)")
        }
    };
    vec![
        cell(&size.collection.name),
        group_digits(size.collection.documents),
        group_digits(size.collection.bytes),
        growth(&size.day_ago, DAY_MS),
        growth(&size.week_ago, 7 * DAY_MS),
        if size.kept_ms == 0 { "forever".into() } else { format_age(size.kept_ms) },
    ]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_are_formatted_compactly_with_a_unit() {
        let formatted = [0, 999, 1_000, 1_260, 999_999, 1_000_000, 61_550_000].map(format_duration);
        assert_eq!(formatted, ["0 us", "999 us", "1.0 ms", "1.2 ms", "999.9 ms", "1.0 s", "61.5 s"]);
    }
}
