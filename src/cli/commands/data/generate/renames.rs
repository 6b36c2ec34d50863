//! Decides whether a collection or field that is not declared was renamed, or is to be dropped. It may also just have been
//! forgotten. A schema diff cannot infer this, so it is taken from `--rename` and `--drop`, or from an interactive prompt.

use std::{
    cmp::Reverse,
    collections::BTreeSet,
    io::{IsTerminal, Write},
};

use meshstore_api::model::document::Collection;
use meshstore_client::Broker;
use meshstore_domain::documents::migration::is_within;
use serde_json::json;

use super::{
    Request,
    diff::{Hints, removed_and_added, schema, short_name, without_service},
    hints::{Assignment, Pair, pairs, parse_assignment, parse_path},
};
use crate::{
    failure::Failure,
    output::{shell_quote, visible},
};

/// A collection or field that exists, but is not declared.
struct Removal<'r> {
    /// `COLLECTION` or `COLLECTION.FIELD`.
    path: &'r str,
    /// How many documents or values it has here. Even if there are none, another cluster may have some.
    count: u64,
    /// `document` or `value`.
    noun: &'static str,
    /// Its possible new names, the likeliest first.
    candidates: &'r [String],
}

impl Removal<'_> {
    fn describe(&self) -> String {
        let Self { path, count, noun, .. } = self;
        format!("{path} is removed with {count} {noun}{}", if *count == 1 { "" } else { "s" })
    }

    /// Names the options that decide it.
    fn advice(&self) -> String {
        let path = shell_quote(self.path);
        match self.candidates.first() {
            None => format!("{}: declare it, or pass --drop {path}", self.describe()),
            Some(best_match) => format!(
                "{}, and {} is added: if it was renamed, pass --rename {path}={}; otherwise pass --drop {path}",
                self.describe(),
                self.candidates.join(" or "),
                shell_quote(best_match)
            ),
        }
    }

    /// Asks the user for its new name; `None` if it is to be dropped. Errors: `Usage` if the user wants neither.
    fn ask(&self) -> Result<Option<String>, Failure> {
        let path = self.path;
        for candidate in self.candidates {
            if is_affirmed(&format!("{path} is removed, and {candidate} is added. Was it renamed to {candidate}?"))? {
                return Ok(Some(candidate.clone()));
            }
        }
        match is_affirmed(&format!("{}. Drop it?", self.describe()))? {
            true => Ok(None),
            false => Err(Failure::usage(self.advice())),
        }
    }
}

/// Asks a question at the terminal. No answer counts as no.
fn is_affirmed(question: &str) -> Result<bool, Failure> {
    let mut stderr = std::io::stderr().lock();
    write!(stderr, "{} [y/N] ", visible(question))?;
    stderr.flush()?;
    let mut line = String::new();
    std::io::stdin().read_line(&mut line)?;
    Ok(matches!(line.trim().to_lowercase().as_str(), "y" | "yes"))
}

/// Whether a `--rename` or `--drop` argument refers to a collection (`COLLECTION`), not a field (`COLLECTION.FIELD`).
fn refers_to_collection(option: &str) -> bool {
    !option.split('=').next().unwrap_or_default().contains('.')
}

/// How many fields two collections share; `None` if both declare fields, but share none.
fn similarity(one: &Collection, other: &Collection) -> Option<usize> {
    let one = schema(one).fields;
    let other = schema(other).fields;
    let shared = one.keys().filter(|name| other.contains_key(*name)).count();
    (shared > 0 || one.is_empty() || other.is_empty()).then_some(shared)
}

/// Finds out what was renamed, and records it in the hints.
pub(super) struct RenameFinder<'f> {
    request: &'f Request<'f>,
    interactive: bool,
    /// A message for each removal that the user has confirmed neither as a rename nor as a drop.
    pub(super) undecided: Vec<String>,
}

impl<'f> RenameFinder<'f> {
    pub(super) fn new(request: &'f Request<'f>, interactive: bool) -> Self {
        let interactive = interactive && std::io::stdin().is_terminal() && std::io::stderr().is_terminal();
        Self { request, interactive, undecided: vec![] }
    }

    /// The new name that the user gives at the terminal, if any. Without a terminal, the removal is recorded as undecided.
    fn decide(&mut self, removal: &Removal<'_>) -> Result<Option<String>, Failure> {
        if self.interactive {
            return removal.ask();
        }
        self.undecided.push(removal.advice());
        Ok(None)
    }

    /// Resolves renamed collections. Errors: `Usage` for a `--rename` or `--drop` that does not match the collections.
    pub(super) fn collections(
        &mut self,
        existing: &[Collection],
        declared: &[Collection],
        hints: &mut Hints,
    ) -> Result<(), Failure> {
        let is_in = |collection: &Collection, all: &[Collection]| all.iter().any(|other| other.name == collection.name);
        let mut removed: Vec<&Collection> = existing.iter().filter(|candidate| !is_in(candidate, declared)).collect();
        let mut added: Vec<&Collection> = declared.iter().filter(|candidate| !is_in(candidate, existing)).collect();
        let take = |collections: &mut Vec<&Collection>, name: &str| {
            let position = collections.iter().position(|collection| short_name(collection) == name)?;
            Some(collections.remove(position).name.clone())
        };
        for text in self.request.renames.iter().filter(|text| refers_to_collection(text)) {
            let (from, to) = text.split_once('=').unwrap_or_default();
            let Some((from, to)) = take(&mut removed, from).zip(take(&mut added, to)) else {
                let rule = "must be COLLECTION=NAME, with a collection that is removed and one that is added, or COLLECTION.FIELD=NAME";
                return Err(Failure::usage(format!("--rename {text}: {rule}")));
            };
            hints.collections.insert(from, to);
        }
        for name in self.request.drops.iter().filter(|text| refers_to_collection(text)) {
            if take(&mut removed, name).is_none() {
                return Err(Failure::usage(format!(
                    "--drop {name}: must be a collection that is removed, and not renamed"
                )));
            }
        }
        for old in removed {
            let mut similar: Vec<_> =
                added.iter().filter_map(|new| Some((Reverse(similarity(old, new)?), short_name(new)))).collect();
            similar.sort();
            let candidates: Vec<String> = similar.into_iter().map(|(_, name)| name).collect();
            let path = without_service(&old.name);
            let removal = Removal { path, count: old.documents, noun: "document", candidates: &candidates };
            if let Some(new) = self.decide(&removal)?.and_then(|new| take(&mut added, &new)) {
                hints.collections.insert(old.name.clone(), new);
            }
        }
        Ok(())
    }

    /// Resolves renamed fields. `existing` must already have the collections' new names. Errors: `Usage` for a
    /// `--rename` or `--drop` that does not match the collections.
    pub(super) async fn fields(
        &mut self,
        broker: &Broker,
        existing: &[Collection],
        declared: &[Collection],
        hints: &mut Hints,
    ) -> Result<(), Failure> {
        let pairs = pairs(existing, declared);
        let mut decided = self.apply_field_options(&pairs, hints)?;
        for (existing, declared) in pairs {
            let name = short_name(existing);
            let (removed, added) = removed_and_added(existing, declared);
            let declared_fields = schema(declared).fields;
            for (from, before) in removed {
                let path = format!("{name}.{from}");
                // If subfields are still declared, the field keeps its data and loses only its validation rules.
                let keeps_values = declared_fields.keys().any(|field| is_within(field, &from));
                if keeps_values || decided.iter().chain(hints.renames.keys()).any(|other| is_within(&path, other)) {
                    continue;
                }
                let is_taken =
                    |to: &str| hints.renames.iter().any(|(old, new)| is_within(old, &name) && is_within(to, new));
                let mut candidates: Vec<_> = added.iter().filter(|(to, _)| !is_taken(to)).collect();
                // Fields of the same type come first.
                candidates.sort_by_key(|(_, after)| after.kind != before.kind);
                let candidates: Vec<String> = candidates.into_iter().map(|(to, _)| to.clone()).collect();
                // `$ne: null` alone would miss arrays that contain a null.
                let filter = json!({ "$or": [{ &from: { "$ne": null } }, { &from: { "$type": "array" } }] });
                let count = broker.collection(hints.stored_name(existing)).count(&filter).await?;
                if let Some(to) =
                    self.decide(&Removal { path: &path, count, noun: "value", candidates: &candidates })?
                {
                    hints.renames.insert(path, to);
                } else {
                    // Its subfields go with it, and need no decisions of their own.
                    decided.insert(path);
                }
            }
        }
        Ok(())
    }

    /// Records the field renames from `--rename` in `hints`, and returns the fields from `--drop` as
    /// `COLLECTION.FIELD`.
    fn apply_field_options(&self, pairs: &[Pair<'_>], hints: &mut Hints) -> Result<BTreeSet<String>, Failure> {
        let changed_fields = |name: &str| {
            let pair = pairs.iter().find(|(existing, _)| short_name(existing) == name);
            pair.map(|(existing, declared)| removed_and_added(existing, declared)).unwrap_or_default()
        };
        for text in self.request.renames.iter().filter(|text| !refers_to_collection(text)) {
            let Assignment { collection: name, field: from, value: to } =
                parse_assignment(pairs, hints, text, "--rename")?;
            let (removed, added) = changed_fields(&name);
            if !removed.iter().any(|(field, _)| is_within(field, from))
                || !added.iter().any(|(field, _)| is_within(field, to))
            {
                return Err(Failure::usage(format!(
                    "--rename {text}: {from} must be a field of {name} that is removed, and {to} one that is added"
                )));
            }
            hints.renames.insert(format!("{name}.{from}"), to.into());
        }
        let mut dropped = BTreeSet::new();
        for text in self.request.drops.iter().filter(|text| !refers_to_collection(text)) {
            let path = parse_path(pairs, hints, text)
                .filter(|(name, field)| changed_fields(name).0.iter().any(|(removed, _)| is_within(removed, field)))
                .map(|(name, field)| format!("{name}.{field}"))
                .filter(|path| !hints.renames.contains_key(path));
            let Some(path) = path else {
                return Err(Failure::usage(format!("--drop {text}: must be a field that is removed, and not renamed")));
            };
            dropped.insert(path);
        }
        Ok(dropped)
    }
}
