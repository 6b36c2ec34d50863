//! The index advisor: suggestions for slow queries, unused indexes and growing collections, each with the command to run.

use std::collections::BTreeMap;

use meshstore_client::{CollectionSize, IndexSpec, IndexState, Queries, SortField};
use serde_json::json;

use crate::{input::sort_order::format_fields, output::shell_quote};

/// A query that examines fewer documents per call than this is not considered slow.
const SLOW_EXAMINED_PER_CALL: u64 = 100;
/// A query that examines fewer documents per result than this is considered well indexed.
const WASTEFUL_EXAMINED_PER_RESULT: u64 = 10;
/// How long an index must be unused before it is suggested to drop it: some reports run only once a week.
const UNUSED_MS: u64 = 8 * 86_400_000;
/// A retention policy is suggested for collections that grow by at least this many documents per day.
const FAST_GROWTH_PER_DAY: i64 = 10_000;
const DAY_MS: u64 = 86_400_000;
/// The service that owns the collections of the contract registry.
const REGISTRY_SERVICE: &str = "registry";

/// A suggestion, with the command that carries it out.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Suggestion {
    pub(super) description: String,
    pub(super) command: String,
}

/// An index that no query has used.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct UnusedIndex {
    pub(super) collection: String,
    pub(super) index: String,
    /// The time since which it is unused: when it was declared, or when the statistics began.
    pub(super) since_ms: u64,
}

/// A number with commas between groups of three digits.
pub(super) fn group_digits(number: u64) -> String {
    let digits = number.to_string();
    let mut formatted = String::new();
    for (at, digit) in digits.chars().enumerate() {
        if at > 0 && (digits.len() - at).is_multiple_of(3) {
            formatted.push(',');
        }
        formatted.push(digit);
    }
    formatted
}

/// The indexes that no query has used, except unique ones, which also enforce a constraint.
pub(super) fn unused(queries: &Queries, sizes: &[CollectionSize]) -> Vec<UnusedIndex> {
    let mut found = Vec::new();
    for size in sizes.iter().filter(|size| size.collection.owner != REGISTRY_SERVICE) {
        let name = &size.collection.name;
        for (index, declared_ms) in size.collection.indexes.iter().zip(&size.indexed_at_ms) {
            let is_droppable = !index.spec.unique && index.state == IndexState::Ready;
            if is_droppable && !queries.has_used(name, &index.spec.name) {
                let since_ms = queries.since_ms.max(*declared_ms);
                found.push(UnusedIndex { collection: name.clone(), index: index.spec.name.clone(), since_ms });
            }
        }
    }
    found
}

/// The option `--index` that declares an index.
fn index_option(spec: &IndexSpec) -> String {
    let part = |SortField { field, descending }: &SortField| format!("{field}_{}", if *descending { -1 } else { 1 });
    let default_name = spec.fields.iter().map(part).collect::<Vec<_>>().join("_");
    let fields = format_fields(&spec.fields);
    let text = if spec.filter.is_empty() && spec.text.is_none() && (spec.name == default_name || spec.name.is_empty()) {
        format!("{fields}{}", if spec.unique { " unique" } else { "" })
    } else {
        let fields: Vec<&str> = fields.split(',').collect();
        let mut json = json!({ "name": spec.name, "fields": fields, "unique": spec.unique });
        if let Some(text) = &spec.text
            && let Some(members) = json.as_object_mut()
        {
            members.insert("text".into(), json!({ "language": text.language, "weights": text.weights }));
        }
        if !spec.filter.is_empty()
            && let Some(members) = json.as_object_mut()
        {
            members.insert("filter".into(), spec.filter.parse().unwrap_or_default());
        }
        json.to_string()
    };
    // With a space instead of `=`, a leading minus would be taken for an option.
    format!("--index={}", shell_quote(&text))
}

/// A missing index, and the cost of the queries that it would speed up.
#[derive(Default)]
struct MissingIndex {
    fields: Vec<SortField>,
    total_us: u64,
    calls: u64,
    scans: u64,
    examined: u64,
    returned: u64,
}

impl MissingIndex {
    fn suggestion(self, name: &str, size: &CollectionSize) -> Suggestion {
        let on: Vec<&str> = self.fields.iter().map(|sort_field| sort_field.field.as_str()).collect();
        let calls = |number| format!("{} {}", group_digits(number), if number == 1 { "call" } else { "calls" });
        let reason = match self.scans {
            0 => {
                let per_result = group_digits(self.examined / self.returned.max(1));
                format!("{} examined {per_result} documents per result", calls(self.calls))
            }
            scans => format!("{} went through all {} documents", calls(scans), group_digits(size.collection.documents)),
        };
        let description = format!("declare an index on {name}.{}: {reason}", on.join(" and "));
        Suggestion {
            description,
            command: format!("meshstore broker declare {name} {}", index_option(&IndexSpec::of(self.fields))),
        }
    }
}

/// All suggestions, the most useful first.
pub(super) fn suggest(
    queries: &Queries,
    sizes: &[CollectionSize],
    unused: &[UnusedIndex],
    now_ms: u64,
) -> Vec<Suggestion> {
    let find_size = |name: &str| sizes.iter().find(|size| size.collection.name == name);
    let mut missing: BTreeMap<(&str, String), MissingIndex> = BTreeMap::new();
    for entry in queries.shapes.iter().filter(|entry| !entry.wanted.is_empty()) {
        let name = entry.shape.collection.as_str();
        let calls = entry.times.calls();
        // A query may examine many documents for few results even if it uses an index.
        let is_wasteful = entry.scans > 0 || entry.examined / entry.returned.max(1) >= WASTEFUL_EXAMINED_PER_RESULT;
        let is_slow = entry.examined / calls.max(1) >= SLOW_EXAMINED_PER_CALL;
        if !is_wasteful || !is_slow || find_size(name).is_none_or(|size| has_index_on(size, &entry.wanted)) {
            continue;
        }
        let candidate = missing.entry((name, format_fields(&entry.wanted))).or_default();
        candidate.fields.clone_from(&entry.wanted);
        candidate.total_us += entry.times.total_us;
        candidate.calls += calls;
        candidate.examined += entry.examined;
        candidate.returned += entry.returned;
        candidate.scans += entry.scans;
    }
    let mut missing: Vec<_> = missing.into_iter().collect();
    missing.sort_by_key(|(_, entry)| std::cmp::Reverse(entry.total_us));
    let missing = missing.into_iter().filter_map(|((name, _), entry)| Some(entry.suggestion(name, find_size(name)?)));
    let mut all: Vec<Suggestion> = missing.collect();
    let old = unused.iter().filter(|entry| entry.since_ms + UNUSED_MS <= now_ms);
    all.extend(old.filter_map(|entry| suggest_drop(find_size(&entry.collection)?, entry, now_ms)));
    all.extend(sizes.iter().filter_map(suggest_retention));
    all
}

/// Whether there is an index that begins with these fields.
fn has_index_on(size: &CollectionSize, fields: &[SortField]) -> bool {
    let begins = |spec: &IndexSpec| {
        spec.text.is_none()
            && spec.filter.is_empty()
            && spec.fields.len() >= fields.len()
            && spec.fields.iter().zip(fields).all(|(entry, other)| entry.field == other.field)
    };
    size.collection.indexes.iter().any(|index| begins(&index.spec))
}

fn suggest_drop(size: &CollectionSize, unused: &UnusedIndex, now_ms: u64) -> Option<Suggestion> {
    let days = (now_ms - unused.since_ms) / DAY_MS;
    let remaining = size.collection.indexes.iter().filter(|index| index.spec.name != unused.index);
    let remaining: Vec<String> = remaining.map(|index| index_option(&index.spec)).collect();
    let UnusedIndex { collection, index, .. } = unused;
    let description = format!(
        "drop the index {index} of {collection}: no query has used it for {days} days, and it slows down every write"
    );
    let command = format!("meshstore broker declare {collection} --exactly {}", remaining.join(" "));
    Some(Suggestion { description, command: command.trim_end().into() })
}

fn suggest_retention(size: &CollectionSize) -> Option<Suggestion> {
    let (documents, _) = size.day_ago?.growth(&size.collection, DAY_MS);
    let settings = size.collection.settings;
    let bounded = size.kept_ms > 0 || settings.ttl_ms > 0 || settings.max_documents > 0 || settings.max_bytes > 0;
    (documents >= FAST_GROWTH_PER_DAY && !bounded && size.collection.owner != REGISTRY_SERVICE).then(|| {
        let name = &size.collection.name;
        let grown = group_digits(documents.unsigned_abs());
        let description = format!(
            "limit how long the documents of {name} are kept: there are {grown} more each day, and none is ever deleted"
        );
        Suggestion { description, command: format!("meshstore data retention set {name} --after 365d --archive") }
    })
}

#[cfg(test)]
mod tests {
    use meshstore_client::{
        Collection, CollectionIndex, CollectionSettings, PastSize, Shape, ShapeUse, TextIndex, Times,
    };

    use super::*;

    fn size(indexes: Vec<IndexSpec>) -> CollectionSize {
        let indexed_at_ms = indexes.iter().map(|_| 5).collect();
        let named = |spec: IndexSpec| if spec.name.is_empty() { spec.named("item_1") } else { spec };
        let index = |spec| CollectionIndex { spec: named(spec), state: IndexState::Ready, built: 0 };
        let collection = Collection {
            name: "shop.orders".into(),
            owner: "shop".into(),
            description: String::new(),
            schema_hint: String::new(),
            schema: String::new(),
            settings: CollectionSettings::default(),
            indexes: indexes.into_iter().map(index).collect(),
            created_at_ms: 0,
            create_revision: 0,
            documents: 50_000,
            bytes: 0,
        };
        CollectionSize { collection, indexed_at_ms, day_ago: None, week_ago: None, kept_ms: 0 }
    }

    fn scanned(fields: &[SortField], calls: u64, examined: u64) -> ShapeUse {
        let mut times = Times::default();
        (0..calls).for_each(|_| times.note(1_000));
        let shape = Shape { collection: "shop.orders".into(), ..Shape::default() };
        ShapeUse {
            shape,
            times,
            scans: calls,
            examined: examined * calls,
            wanted: fields.to_vec(),
            ..ShapeUse::default()
        }
    }

    fn suggested(shapes: Vec<ShapeUse>, size: CollectionSize, now_ms: u64) -> Vec<Suggestion> {
        let queries = Queries { since_ms: 7, shapes, ..Queries::default() };
        let sizes = [size];
        suggest(&queries, &sizes, &unused(&queries, &sizes), now_ms)
    }

    #[test]
    fn an_index_is_suggested_for_full_scans() {
        let by_customer = [SortField::ascending("customer_id")];
        let found = suggested(vec![scanned(&by_customer, 1_204, 50_000)], size(vec![]), 10);
        let [Suggestion { description, command }] = found.as_slice() else { panic!("{found:?}") };
        assert_eq!(
            description,
            "declare an index on shop.orders.customer_id: 1,204 calls went through all 50,000 documents"
        );
        assert_eq!(command, "meshstore broker declare shop.orders --index=customer_id");
        let newest = [SortField::ascending("a"), SortField::descending("at")];
        let found = suggested(vec![scanned(&newest, 1, 50_000)], size(vec![]), 10);
        assert!(found[0].command.ends_with("--index='a,-at'"), "{found:?}");
        let by_other = ShapeUse { scans: 0, returned: 9, index: "at_1".into(), ..scanned(&newest, 3, 1_500) };
        let found = suggested(vec![by_other.clone()], size(vec![]), 10);
        assert!(found[0].description.ends_with(".a and at: 3 calls examined 500 documents per result"), "{found:?}");
        let existing = vec![IndexSpec::of([by_customer[0].clone(), newest[1].clone()]).named("both")];
        for no_suggestions in [
            suggested(vec![scanned(&by_customer, 9, 50_000)], size(existing), 10),
            suggested(vec![scanned(&by_customer, 9, 50)], size(vec![]), 10),
            suggested(vec![scanned(&[], 9, 50_000)], size(vec![]), 10),
            suggested(vec![ShapeUse { returned: 4_000, ..by_other }], size(vec![]), 10),
        ] {
            assert_eq!(no_suggestions, []);
        }
    }

    #[test]
    fn only_unused_indexes_are_suggested_for_dropping() {
        let text = TextIndex { language: "german".into(), weights: vec![1] };
        let others = [
            IndexSpec::ascending("item"),
            IndexSpec::descending("at").named("at_-1"),
            IndexSpec::ascending("email").unique().named("email_1"),
            IndexSpec::ascending("n").only(r#"{"who":"o'neill"}"#).named("some"),
            IndexSpec { text: Some(text), ..IndexSpec::ascending("title") }.named("title_text"),
        ];
        let size = || size(others.to_vec());
        let unused_indexes = unused(&Queries { since_ms: 7, ..Queries::default() }, &[size()]);
        let names: Vec<&str> = unused_indexes.iter().map(|entry| entry.index.as_str()).collect();
        assert_eq!(
            (names.as_slice(), unused_indexes[0].since_ms),
            (["item_1", "at_-1", "some", "title_text"].as_slice(), 7)
        );
        assert_eq!(suggested(vec![], size(), UNUSED_MS), [], "it was not looked for long enough");
        let found = suggested(vec![], size(), UNUSED_MS + 7);
        assert_eq!(found.len(), 4);
        assert_eq!(
            found[0].command,
            r#"meshstore broker declare shop.orders --exactly --index=-at --index='email unique' --index="{\"fields\":[\"n\"],\"filter\":{\"who\":\"o'neill\"},\"name\":\"some\",\"unique\":false}" --index='{"fields":["title"],"name":"title_text","text":{"language":"german","weights":[1]},"unique":false}'"#
        );
    }

    #[test]
    fn retention_is_suggested_for_a_fast_growing_collection() {
        let grows = |kept_ms| {
            let day_ago = Some(PastSize { ago_ms: DAY_MS, documents: 38_000, bytes: 0 });
            suggested(vec![], CollectionSize { day_ago, kept_ms, ..size(vec![]) }, 10)
        };
        let found = grows(0);
        assert!(found[0].description.contains("12,000 more each day"), "{found:?}");
        assert_eq!(found[0].command, "meshstore data retention set shop.orders --after 365d --archive");
        assert_eq!(grows(1), []);
    }

    #[test]
    fn digits_are_grouped_in_thousands() {
        assert_eq!([0, 999, 1_000, 1_234_567].map(group_digits), ["0", "999", "1,000", "1,234,567"]);
    }
}
