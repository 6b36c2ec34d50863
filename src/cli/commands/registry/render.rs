//! Shows the responses of the registry, as text or JSON.

use meshstore_api::model::numbers::placeholder;
use meshstore_client::repositories::{
    Change, Contract, ContractHit, ContractStatus, ContractVersion, Defaults, Detail, Difference, Finding, Pushed,
    SchemaEntry, Settings, Statistics,
};
use serde::Serialize;
use serde_json::{Value, json};

use crate::{
    failure::Failure,
    output::{List, Output, cell, fields, table, time},
};

/// The maximum number of findings shown; the rest are only counted.
const MAX_FINDINGS: usize = 10;

fn value(item: &impl Serialize) -> Value {
    serde_json::to_value(item).unwrap_or_default()
}

/// The display name of an enum variant, such as `active`.
fn name(item: &impl Serialize) -> String {
    value(item).as_str().unwrap_or_default().replace('_', " ")
}

pub(super) const CONTRACTS: [&str; 6] = ["id", "name", "version", "status", "owner", "updated"];

pub(super) fn contracts(found: &[Contract]) -> List {
    let row = |entry: &Contract| {
        vec![
            cell(&entry.id),
            cell(&entry.name),
            entry.version.clone(),
            name(&entry.status),
            cell(&entry.owner),
            time(entry.updated_at_ms),
        ]
    };
    List { items: found.iter().map(value).collect(), rows: found.iter().map(row).collect(), ..List::default() }
}

pub(super) const VERSIONS: [&str; 5] = ["version", "by", "at", "breaking", "notes"];

pub(super) fn versions(found: &[ContractVersion]) -> List {
    let row = |entry: &ContractVersion| {
        let breaking = if entry.is_breaking { "yes" } else { "" };
        vec![
            entry.version.clone(),
            cell(&entry.created_by),
            time(entry.created_at_ms),
            breaking.into(),
            cell(&entry.notes),
        ]
    };
    List { items: found.iter().map(value).collect(), rows: found.iter().map(row).collect(), ..List::default() }
}

pub(super) const SCHEMAS: [&str; 6] = ["schema", "contract", "version", "fields", "key", "personal"];

pub(super) fn schemas(found: &[SchemaEntry]) -> List {
    let row = |entry: &SchemaEntry| {
        let personal = if entry.has_pii { "yes" } else { "" };
        let contract = if entry.contract_name.is_empty() { &entry.contract_id } else { &entry.contract_name };
        let version = entry.contract_version.clone();
        let fields = entry.field_count.to_string();
        vec![cell(&entry.name), cell(contract), version, fields, cell(&entry.primary_key_field), personal.into()]
    };
    List { items: found.iter().map(value).collect(), rows: found.iter().map(row).collect(), ..List::default() }
}

pub(super) fn hits(out: &Output, hits: &[ContractHit]) -> Result<(), Failure> {
    let row = |hit: &ContractHit| {
        let score = format!("{:.2}", hit.score);
        vec![cell(&hit.contract_id), cell(&hit.contract_name), hit.version.clone(), name(&hit.status), score]
    };
    out.print(&value(&hits), || match hits.is_empty() {
        true => "none".into(),
        false => table(&["id", "name", "version", "status", "score"], hits.iter().map(row)),
    })
}

pub(super) fn contract(out: &Output, contract: &Contract) -> Result<(), Failure> {
    let Contract { id, version, status, owner, compatibility, review, deprecation, document, .. } = contract;
    let schemas = document.get("schema").and_then(Value::as_array).map_or(&[][..], Vec::as_slice);
    let names: Vec<&str> = schemas.iter().filter_map(|schema| schema.get("name")?.as_str()).collect();
    out.print(&value(contract), || {
        let mut lines = vec![
            ("contract", format!("{id} {version}")),
            ("name", contract.name.clone()),
            ("status", name(status)),
            ("owner", owner.to_owned()),
            ("schemas", cell(&names.join(", "))),
            ("compatibility", name(compatibility)),
            ("created", format!("{} by {}", time(contract.created_at_ms), contract.created_by)),
            ("updated", format!("{} by {}", time(contract.updated_at_ms), contract.updated_by)),
        ];
        if let Some(review) = review {
            let reviewed = &review.version;
            let text = match (review.decided_by.as_str(), review.approved) {
                ("", _) if *status == ContractStatus::PendingReview => {
                    format!("{reviewed} waiting for {}", review.reviewers.join(", "))
                }
                ("", _) => format!("rejected by {}", review.rejected_by),
                (by, true) => format!("{reviewed} approved by {by} {}", review.feedback),
                (by, false) => format!("{reviewed} rejected by {by}: {}", review.feedback),
            };
            lines.push(("review", text.trim().to_owned()));
        }
        if let Some(deprecation) = deprecation {
            let replacement = match deprecation.replacement.as_str() {
                "" => String::new(),
                id => format!(" (use {id})"),
            };
            lines.push(("deprecated", format!("{}{replacement}", deprecation.reason)));
        }
        lines.retain(|(_, value)| !value.is_empty());
        fields(&lines)
    })
}

fn change(Change { kind, field, from, to, breaking, hint }: &Change) -> String {
    let sides = match (from, to) {
        (Value::Null, Value::Null) => String::new(),
        (Value::Null, to) => format!(": {to}"),
        (from, Value::Null) => format!(": {from}"),
        (from, to) => format!(": {from} -> {to}"),
    };
    let text = if *breaking { format!(" (breaks consumers: {hint})") } else { String::new() };
    format!("  {} {field} {}{sides}{text}", if *breaking { "!" } else { " " }, name(kind))
}

fn detail(Detail { field, from, to }: &Detail) -> String {
    let render = |value: &Value| cell(&placeholder::restore(&value.to_string()));
    let text = match (from, to) {
        (Value::Null, to) => format!("added: {}", render(to)),
        (from, Value::Null) => format!("removed: {}", render(from)),
        (from, to) => format!("changed: {} -> {}", render(from), render(to)),
    };
    format!("    {field} {text}")
}

/// All differences between two versions, line by line.
fn difference_lines(changes: &[Change], details: &[Detail], sections: &[String]) -> Vec<String> {
    let mut lines: Vec<String> = changes.iter().map(change).chain(details.iter().map(detail)).collect();
    let has_details = |section: &&String| *section == "schema" && !details.is_empty();
    let others: Vec<&str> = sections.iter().filter(|section| !has_details(section)).map(String::as_str).collect();
    if !others.is_empty() {
        lines.push(format!("  other sections: {}", others.join(", ")));
    }
    lines
}

pub(super) fn pushed(out: &Output, pushed: &Pushed, dry_run: bool) -> Result<(), Failure> {
    let Pushed { id, version, before, changed, .. } = pushed;
    let dry_run_prefix = if dry_run { "would be " } else { "" };
    let text = match (changed, before.as_str()) {
        (false, _) => format!("{id} {version}: nothing has changed"),
        (true, "") => format!("{id} {version}: {dry_run_prefix}created"),
        (true, before) => format!("{id} {version}: {dry_run_prefix}changed, was {before}"),
    };
    out.print(&value(pushed), || push_text(&text, pushed))
}

/// Prints the result of a successful `registry check`.
pub(super) fn checked(out: &Output, pushed: &Pushed) -> Result<(), Failure> {
    let Pushed { id, version, before, changed, .. } = pushed;
    let text = match (changed, before.as_str()) {
        (false, _) => format!("{id} {version}: nothing has changed"),
        (true, "") => format!("{id} {version}: valid"),
        (true, before) => format!("{id} {version}: valid as the successor of {before}"),
    };
    out.print(&value(pushed), || push_text(&text, pushed))
}

/// The text for a pushed contract, with its changes and recommendations.
fn push_text(text: &str, Pushed { changes, details, sections, findings, .. }: &Pushed) -> String {
    let mut lines = vec![text.to_owned()];
    lines.extend(difference_lines(changes, details, sections));
    let finding = |Finding { place, message, rule }: &Finding| format!("  {place}: {message} ({rule})");
    if !findings.is_empty() {
        lines.push("recommendations:".into());
    }
    lines.extend(findings.iter().take(MAX_FINDINGS).map(finding));
    if findings.len() > MAX_FINDINGS {
        lines.push(format!("  and {} more (all with --json)", findings.len() - MAX_FINDINGS));
    }
    lines.join("\n")
}

pub(super) fn difference(out: &Output, difference: &Difference) -> Result<(), Failure> {
    let Difference { from, to, changes, details, sections } = difference;
    out.print(&value(difference), || {
        let mut lines = vec![format!("{from} -> {to}")];
        lines.extend(difference_lines(changes, details, sections));
        if lines.len() == 1 {
            lines.push("  no differences".into());
        }
        lines.join("\n")
    })
}

pub(super) fn statistics(out: &Output, found: &Statistics) -> Result<(), Failure> {
    out.print(&value(found), || {
        fields(&[
            ("validations", format!("{} in {} days", found.total_runs, found.period_days)),
            ("passed", format!("{} ({:.1} %)", found.passed_runs, found.pass_rate * 100.0)),
            ("failed", found.failed_runs.to_string()),
            ("rows", format!("{}, {} errors", found.total_rows, found.total_errors)),
            ("mean time", format!("{:.1} ms", found.avg_duration_ms)),
        ])
    })
}

pub(super) fn settings(out: &Output, settings: &Settings, defaults: &Defaults) -> Result<(), Failure> {
    let Settings { unique_names, refuse_findings } = settings;
    let Defaults { compatibility } = defaults;
    let json = json!({
        "unique_names": unique_names, "refuse_findings": refuse_findings, "compatibility": compatibility,
    });
    out.print(&json, || {
        fields(&[
            ("unique names", unique_names.to_string()),
            ("refuse findings", refuse_findings.to_string()),
            ("compatibility", name(compatibility)),
        ])
    })
}
