//! The report as one HTML page, which needs no other file and no script.

use super::{Fault, History, Report, chart};
use crate::history::Outcome;

const STYLE: &str = "
body { max-width: 64rem; margin: 2rem auto; padding: 0 1rem; font: 16px/1.5 system-ui, sans-serif; color: #1c2330; background: #fff }
h2 { margin: 2rem 0 0.5rem; font-size: 1.2rem }
pre { padding: 0.75rem 1rem; white-space: pre-wrap; overflow-wrap: anywhere; background: #f3f5f8; border-radius: 6px }
table { width: 100%; border-collapse: collapse; font-variant-numeric: tabular-nums }
th, td { padding: 0.3rem 0.75rem; text-align: left; border-bottom: 1px solid #dde2ea }
.workloads :is(th, td):nth-child(n + 3), .faults :is(th, td):nth-child(-n + 2) { text-align: right; white-space: nowrap }
.valid { color: #1b7238 } .invalid { color: #b3261e } .undecided { color: #8a5a00 }
";

pub(super) fn html(report: &Report) -> String {
    let verdict = report.verdict();
    let word = verdict.word();
    let reason = verdict
        .why()
        .map(|reason| format!("<h2>Why it is {word}</h2>\n<pre>{}</pre>", escape(reason)))
        .unwrap_or_default();
    let calls: Vec<_> = report.calls().cloned().collect();
    format!(
        r#"<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta name="viewport" content="width=device-width, initial-scale=1">
<title>meshstore under faults: {word}</title>
<style>{STYLE}</style>
<h1>meshstore under faults: <span class="{word}">{word}</span></h1>
<p>{setup} {answered} calls succeeded; the longest time in which none did was {silence:.2} s.</p>
{progress}
<pre>{command}</pre>
<table class="workloads">
<tr><th>Workload<th>Verdict<th>Succeeded<th>Failed<th>Unknown<th>Median ms<th>p99 ms<th>Longest ms
{workloads}</table>
<p>A failed call certainly changed nothing, such as a transaction with a conflict. An unknown one may have been executed. Latencies
are those of the calls that succeeded.</p>
{reason}
<h2>Latencies and faults</h2>
{chart}
<table class="faults">
<tr><th>From s<th>Until s<th>Fault<th>What was done
{faults}</table>
</html>
"#,
        setup = escape(&report.setup),
        answered = report.answered(),
        silence = report.longest_silence_s(),
        progress = report.progress.as_ref().map(|progress| format!("<p>Progress: {progress}.</p>")).unwrap_or_default(),
        command = escape(&report.command),
        workloads = report.histories.iter().map(workload_row).collect::<String>(),
        chart = chart::draw(&calls, &report.faults, report.begin_ns, report.end_ns),
        faults = report.faults.iter().map(|fault| fault_row(fault, report.begin_ns)).collect::<String>(),
    )
}

fn workload_row(history: &History) -> String {
    let name = history.workload.name();
    let word = history.verdict.word();
    let counts =
        [Outcome::Ok(()), Outcome::Failed, Outcome::Unknown].map(|outcome| format!("<td>{}", history.count(&outcome)));
    let latencies = [0.5, 0.99, 1.0].map(|quantile| format!("<td>{:.1}", history.latency_ms(quantile)));
    format!("<tr><td>{name}<td class=\"{word}\">{word}{}{}\n", counts.concat(), latencies.concat())
}

fn fault_row(fault: &Fault, begin_ns: u64) -> String {
    let [from, until] = [fault.from_ns, fault.until_ns].map(|ns| ns.saturating_sub(begin_ns) as f64 / 1e9);
    format!("<tr><td>{from:.2}<td>{until:.2}<td>{}<td>{}\n", escape(&fault.name), escape(&fault.what))
}

/// Escapes text for use as the content of an HTML element.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}
