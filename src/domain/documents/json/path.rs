//! Paths into documents, and the values that they lead to.
//!
//! A path is a sequence of names with dots between them, as in [`value::path`]. It goes through a list as in MongoDB: into
//! the element with that number, if the name is a number, and into every element that is an object. So a path may lead to
//! several values. An object in a list that lacks the member counts as a missing value, and so does a number with too large
//! an exponent to be compared.
//!
//! *Filters* use [`Path::filter_values`]. It distinguishes an element that was selected by its number from other
//! values, and finds nothing at all in a list without objects. *Sort orders and indexes* use [`Path::values`], which
//! always yields at least a missing value, so that every document has a sort position and an index entry.
//!
//! Values are found in the JSON text itself: a document is never parsed as a whole.
//!
//! `_id`, `_created_at`, `_updated_at`, `_revision` and `_owner` are built-in fields: they are not in the document's text,
//! but are known to the store.

use std::{borrow::Cow, collections::HashSet, fmt};

use meshstore_api::{Error, Result, limits};
use serde_json::value::RawValue;

use super::datetime;
pub(crate) use crate::query::walk::{FoundValue, elements, filter_values};
use crate::query::{
    Field,
    decimal::Decimal,
    json_scanner::{JsonScanner, Member},
    value::{self, Segment, Value},
};

/// A document, as filters, orders and indexes see it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Document<'a> {
    /// Its id.
    pub(crate) id: &'a str,
    /// The JSON text of the document, an object without the id. It has been checked.
    pub(crate) text: &'a str,
    /// Its other built-in fields.
    pub(crate) metadata: Metadata<'a>,
}

/// What is known of a document besides its id and JSON: the other built-in fields, and which fields are datetimes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Metadata<'a> {
    /// When it was inserted, in milliseconds since 1970.
    pub(crate) created_at_ms: u64,
    /// When it was last written, in milliseconds since 1970.
    pub(crate) updated_at_ms: u64,
    /// The revision that wrote it last.
    pub(crate) revision: u64,
    /// The service or principal that inserted it.
    pub(crate) owner: &'a str,
    /// The fields that the collection's schema declares as [`datetime`]s.
    pub(crate) datetimes: &'a [Vec<Segment>],
}

/// The names of the built-in fields. No member of a document may have such a name.
const BUILTIN_FIELDS: [(&str, BuiltinField); 4] = [
    ("_created_at", BuiltinField::CreatedAt),
    ("_updated_at", BuiltinField::UpdatedAt),
    ("_revision", BuiltinField::Revision),
    ("_owner", BuiltinField::Owner),
];
/// Maximum number of names in a path.
const MAX_SEGMENTS: usize = 32;
/// The built-in field for the id.
pub(crate) const ID: &str = "_id";
/// The path prefix that marks an indexed field as ordered by time. It cannot clash with a field of a document.
pub(crate) const DATETIME_PREFIX: &str = "$date";

/// A built-in field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum BuiltinField {
    /// When it was inserted, as `2026-11-30T17:25:20.123Z`.
    CreatedAt,
    /// When it was last written.
    UpdatedAt,
    /// The revision that wrote it last.
    Revision,
    /// The service or principal that inserted it.
    Owner,
}

/// A path into a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// The id.
    Id,
    /// A built-in field.
    Builtin(BuiltinField),
    /// A value in the document's text.
    Member(Vec<Segment>),
}

/// A field of a sort order or of an index, with its direction.
#[derive(Clone, Debug)]
pub(crate) struct SortPath {
    pub(crate) path: Path,
    pub(crate) descending: bool,
}

/// Whether a name is that of a built-in field, and so not allowed for members of documents.
pub(crate) fn is_builtin(name: &str) -> bool {
    BUILTIN_FIELDS.iter().any(|(builtin, _)| *builtin == name)
}

/// Parses a path into a document. Errors: `InvalidArgument` naming `location`.
pub(crate) fn parse(location: &str, name: &str) -> Result<Path> {
    if name == ID {
        return Ok(Path::Id);
    }
    match BUILTIN_FIELDS.iter().find(|(builtin, _)| *builtin == name) {
        Some((_, field)) => Ok(Path::Builtin(*field)),
        None => {
            let path = segments(location, name)?;
            match path.first().map(Segment::name) {
                Some(first) if first == ID || is_builtin(first) => {
                    Err(Error::invalid(location, name, format!("{first} has no fields of its own")))
                }
                _ => Ok(Path::Member(path)),
            }
        }
    }
}

/// Like [`parse`], for a path in a request: it is [checked for stray dots](check_dots), too.
pub(crate) fn parse_requested(location: &str, name: &str) -> Result<Path> {
    let path = parse(location, name)?;
    path.check_dots(location)?;
    Ok(path)
}

/// Refuses a path with a space next to a dot, as in `Price (incl. VAT)`. That is one name, which would match nothing as a path.
/// Stored definitions are not checked, since they must stay readable. Errors: `InvalidArgument` naming `location`.
pub(crate) fn check_dots(location: &str, path: &[Segment]) -> Result<()> {
    let has_space = |(left, right): (&Segment, &Segment)| left.name().ends_with(' ') || right.name().starts_with(' ');
    if path.iter().zip(path.iter().skip(1)).any(has_space) { Err(unescaped_dot(location, path)) } else { Ok(()) }
}

/// The error for a path that is meant as one name with dots.
pub(crate) fn unescaped_dot(location: &str, path: &[Segment]) -> Error {
    let escaped = path.iter().map(ToString::to_string).collect::<Vec<_>>().join("\\.");
    let quoted = serde_json::Value::from(escaped.as_str());
    let rule =
        format!("a dot leads into a nested field; for a dot in a name, write {escaped}, which is {quoted} in JSON");
    Error::invalid(location, to_dotted(path), rule)
}

/// Parses a path into any value. Errors: `InvalidArgument` naming `location`.
pub(crate) fn segments(location: &str, name: &str) -> Result<Vec<Segment>> {
    let invalid = |rule: String| Error::invalid(location, name, rule);
    if name.len() > limits::FIELD_BYTES {
        return Err(invalid(format!("must be at most {} bytes long, is {}", limits::FIELD_BYTES, name.len())));
    }
    let path = value::path(name).map_err(|rule| invalid(rule.into()))?;
    if path.len() > MAX_SEGMENTS {
        return Err(invalid(format!("must have at most {MAX_SEGMENTS} names, has {}", path.len())));
    }
    if path.iter().any(|segment| segment.name().starts_with('$')) {
        return Err(invalid("must not contain a name that begins with $, like operators do".into()));
    }
    Ok(path)
}

impl Path {
    /// See [`check_dots`].
    pub(crate) fn check_dots(&self, location: &str) -> Result<()> {
        match self {
            Self::Member(path) => check_dots(location, path),
            Self::Id | Self::Builtin(_) => Ok(()),
        }
    }

    /// The field that represents this path in indexes and query plans; `None` if it cannot be indexed.
    pub(crate) fn field(&self) -> Option<Field> {
        match self {
            Self::Id => Some(Field::Key),
            Self::Builtin(_) => None,
            Self::Member(path) => Some(Field::Value(path.clone())),
        }
    }

    /// The field for this path in an index that orders the fields `datetimes` by time; `None` if it cannot be indexed.
    pub(crate) fn index_field(&self, datetimes: &[Vec<Segment>]) -> Option<Field> {
        match self {
            Self::Member(path) if datetimes.contains(path) => Some(Field::Value(datetime_index_path(path))),
            path => path.field(),
        }
    }

    /// Whether its values are compared as datetimes.
    pub(crate) fn is_datetime(&self, datetimes: &[Vec<Segment>]) -> bool {
        match self {
            Self::Builtin(field) => matches!(field, BuiltinField::CreatedAt | BuiltinField::UpdatedAt),
            Self::Member(path) => datetimes.contains(path),
            Self::Id => false,
        }
    }

    /// The values that a filter finds.
    pub(crate) fn filter_values<'a>(&self, document: &Document<'a>) -> Vec<FoundValue<'a>> {
        match self {
            Self::Member(path) => filter_values(document.text, path),
            _ => self.values(document).into_iter().map(FoundValue::expanded).collect(),
        }
    }

    /// The values by which documents are ordered, with each datetime in its normal spelling; `None` for a missing value.
    pub(crate) fn sort_values<'a>(&self, document: &Document<'a>) -> Vec<Option<Value<'a>>> {
        let values = self.values(document);
        if self.is_datetime(document.metadata.datetimes) {
            return values.into_iter().map(|value| value.map(datetime::normalized)).collect();
        }
        values
    }

    /// The values under the path; `None` for a missing one.
    pub(crate) fn values<'a>(&self, document: &Document<'a>) -> Vec<Option<Value<'a>>> {
        match self {
            Self::Id => vec![Some(Value::Text(Cow::Borrowed(document.id.as_bytes())))],
            Self::Builtin(field) => vec![field.value(&document.metadata)],
            Self::Member(path) => values(document.text, path),
        }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id => f.write_str(ID),
            Self::Builtin(field) => {
                let name = BUILTIN_FIELDS.iter().find(|(_, builtin)| builtin == field).map_or("", |(name, _)| name);
                f.write_str(name)
            }
            Self::Member(path) => f.write_str(&to_dotted(path)),
        }
    }
}

/// The text of a path.
pub(crate) fn to_dotted(path: &[Segment]) -> String {
    path.iter().map(ToString::to_string).collect::<Vec<_>>().join(".")
}

impl BuiltinField {
    fn value<'a>(self, metadata: &Metadata<'a>) -> Option<Value<'a>> {
        match self {
            Self::CreatedAt => Some(Value::Text(Cow::Owned(format_ms(metadata.created_at_ms).into_bytes()))),
            Self::UpdatedAt => Some(Value::Text(Cow::Owned(format_ms(metadata.updated_at_ms).into_bytes()))),
            Self::Revision => Decimal::parse(&metadata.revision.to_string()).map(Value::Number),
            Self::Owner => Some(Value::Text(Cow::Borrowed(metadata.owner.as_bytes()))),
        }
    }
}

/// Milliseconds since 1970 as a datetime.
fn format_ms(ms: u64) -> String {
    datetime::from_unix_ms(i64::try_from(ms).unwrap_or(i64::MAX)).unwrap_or_default()
}

/// Marks a path as ordered by time, by prepending [`DATETIME_PREFIX`].
pub(crate) fn datetime_index_path(path: &[Segment]) -> Vec<Segment> {
    value::path(DATETIME_PREFIX).unwrap_or_default().into_iter().chain(path.iter().cloned()).collect()
}

/// The path without its [`DATETIME_PREFIX`]; `None` if it has none.
pub(crate) fn strip_datetime_prefix(path: &[Segment]) -> Option<&[Segment]> {
    path.split_first().filter(|(first, _)| first.name() == DATETIME_PREFIX).map(|(_, path)| path)
}

/// The values under a path in a JSON text; `None` for a missing one.
pub(crate) fn values<'a>(text: &'a str, path: &[Segment]) -> Vec<Option<Value<'a>>> {
    let mut found = Vec::new();
    let mut walk =
        ValueWalk { emit: |text: Option<&'a str>| found.push(text.and_then(Value::read)), visited: HashSet::new() };
    walk.visit(text, path);
    if found.is_empty() {
        found.push(None);
    }
    found
}

/// The values of two paths within the same list element or object; `None` for a missing one.
pub(crate) struct PairedValues<'a> {
    pub(crate) left: Vec<Option<Value<'a>>>,
    pub(crate) right: Vec<Option<Value<'a>>>,
}

/// The values under two paths in a JSON text, grouped by the elements of the lists that both go through. If they share no
/// list, there is at most one group.
pub(crate) fn paired_values<'a>(text: &'a str, left: &[Segment], right: &[Segment]) -> Vec<PairedValues<'a>> {
    let shared_length = left.iter().zip(right).take_while(|(one, other)| one == other).count();
    let (shared, left) = left.split_at(shared_length);
    let (_, right) = right.split_at(shared_length);
    let mut parents: Vec<&'a str> = Vec::new();
    let mut walk = ValueWalk { emit: |text: Option<&'a str>| parents.extend(text), visited: HashSet::new() };
    walk.visit(text, shared);
    let pair = |text: &'a str| PairedValues { left: values(text, left), right: values(text, right) };
    let mut groups = Vec::new();
    for parent in parents {
        let elements: Vec<&'a RawValue> = serde_json::from_str(parent).unwrap_or_default();
        // A path that ends at the list, or selects an element by its position, does not go through all elements.
        let enters_each_element = |rest: &[Segment]| {
            rest.first().is_some_and(|first| first.element().is_none_or(|position| position >= elements.len()))
        };
        if !elements.is_empty() && enters_each_element(left) && enters_each_element(right) {
            for element in elements.into_iter().map(RawValue::get).filter(|element| element.starts_with('{')) {
                groups.push(pair(element));
            }
        } else {
            groups.push(pair(parent));
        }
    }
    groups
}

/// Follows a path through a text, and calls `emit` with each value; `None` where an object lacks the member.
struct ValueWalk<F> {
    emit: F,
    /// Visited positions, as in the [walk of filters](crate::query::walk).
    visited: HashSet<(usize, usize)>,
}

impl<F> ValueWalk<F> {
    fn visit<'a>(&mut self, text: &'a str, path: &[Segment])
    where
        F: FnMut(Option<&'a str>),
    {
        let Some((first, rest)) = path.split_first() else { return (self.emit)(Some(text)) };
        match text.trim_start().as_bytes().first() {
            Some(b'{') => match value::find(text, std::slice::from_ref(first)) {
                Some(member) => self.visit(member, rest),
                None => (self.emit)(None),
            },
            Some(b'[') => {
                let Ok(elements) = serde_json::from_str::<Vec<&'a RawValue>>(text) else { return };
                if let Some(element) = first.element().and_then(|position| elements.get(position)) {
                    self.visit_once(element.get(), rest);
                }
                for element in elements.iter().filter(|element| element.get().starts_with('{')) {
                    self.visit_once(element.get(), path);
                }
            }
            _ => {}
        }
    }

    fn visit_once<'a>(&mut self, text: &'a str, path: &[Segment])
    where
        F: FnMut(Option<&'a str>),
    {
        if self.visited.insert((text.as_ptr() as usize, path.len())) {
            self.visit(text, path);
        }
    }
}

/// The id that a number or an object stands for: its compact JSON text. `None` for other values.
pub(crate) fn id_text(value: &Value<'_>) -> Option<String> {
    match value {
        Value::Number(number) => Some(number.to_json()),
        Value::Object(text) => Some(compact(text)),
        _ => None,
    }
}

fn compact(text: &str) -> String {
    let member = |member: &Member<'_>| format!("{}:{}", serde_json::Value::from(&*member.name), compact(member.value));
    match Value::read(text) {
        Some(Value::Object(_)) => {
            format!("{{{}}}", JsonScanner(text).members().iter().map(member).collect::<Vec<_>>().join(","))
        }
        Some(Value::List(_)) => {
            format!("[{}]", JsonScanner(text).elements().map(compact).collect::<Vec<_>>().join(","))
        }
        Some(scalar) => to_json(&scalar),
        None => text.into(),
    }
}

/// A value as JSON text.
pub(crate) fn to_json(value: &Value<'_>) -> String {
    match value {
        Value::Null => "null".into(),
        Value::Bool(bool) => bool.to_string(),
        Value::Number(number) => number.to_json(),
        Value::Text(text) => serde_json::Value::from(String::from_utf8_lossy(text)).to_string(),
        Value::List(text) | Value::Object(text) => text.trim().to_owned(),
    }
}

/// The first list along the path or at its end, and the number of segments that lead to it; `None` if there is no list.
pub(crate) fn first_list<'a>(text: &'a str, path: &[Segment]) -> Option<(usize, &'a str)> {
    let mut text = text;
    let mut depth = 0;
    while text.trim_start().starts_with('{') {
        text = value::find(text, std::slice::from_ref(path.get(depth)?))?;
        depth += 1;
    }
    text.trim_start().starts_with('[').then_some((depth, text))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> Document<'_> {
        let metadata = Metadata {
            created_at_ms: 1_000,
            updated_at_ms: 1_764_523_520_123,
            revision: 7,
            owner: "billing",
            ..Metadata::default()
        };
        Document { id: "a1", text, metadata }
    }

    fn render(text: &str, path: &str) -> Vec<String> {
        let value = |value: Option<Value<'_>>| match value {
            None => "-".to_owned(),
            Some(Value::Null) => "null".into(),
            Some(Value::Bool(bool)) => bool.to_string(),
            Some(Value::Number(number)) => number.to_string(),
            Some(Value::Text(text)) => String::from_utf8_lossy(&text).into_owned(),
            Some(Value::List(text) | Value::Object(text)) => text.into_owned(),
        };
        parse("field", path).unwrap().values(&document(text)).into_iter().map(value).collect()
    }

    #[test]
    fn a_path_traverses_lists_as_in_mongodb() {
        let text = r#"{"a":{"b":1},"l":[{"b":1},{"c":2},{"b":[3,4]},5],"m":[[{"b":9}],7],"e":[],"n":{"0":"x"}}"#;
        for (path, found) in [
            ("a.b", vec!["1"]),
            ("a.c", vec!["-"]),
            ("a.b.c", vec!["-"]),
            ("x", vec!["-"]),
            ("l.b", vec!["1", "-", "[3,4]"]),
            ("l.0.b", vec!["1", "-", "-", "-"]),
            ("l.3", vec!["5", "-", "-", "-"]),
            ("m.b", vec!["-"]),
            ("m.0.b", vec!["9"]),
            ("m.1", vec!["7"]),
            ("e", vec!["[]"]),
            ("e.b", vec!["-"]),
            ("n.0", vec!["x"]),
            ("_id", vec!["a1"]),
            ("_revision", vec!["7"]),
            ("_owner", vec!["billing"]),
            ("_created_at", vec!["1970-01-01T00:00:01.000Z"]),
            ("_updated_at", vec!["2025-11-30T17:25:20.123Z"]),
        ] {
            assert_eq!(render(text, path), found, "{path}");
        }
        assert_eq!(render(r#"{"a":1e99999999999999999999}"#, "a"), ["-"]);
    }

    #[test]
    fn a_path_with_an_operator_in_it_is_refused() {
        for name in
            ["$gt", "a.$b", "", "a..b", "_id.x", "_owner.x", &"a.".repeat(32), &"a".repeat(limits::FIELD_BYTES + 1)]
        {
            assert!(matches!(parse("f", name), Err(Error::InvalidArgument { field, .. }) if field == "f"), "{name}");
        }
        assert_eq!(parse("f", "a.b").unwrap().to_string(), "a.b");
        assert_eq!(parse("f", "_owner").unwrap().to_string(), "_owner");
    }

    #[test]
    fn an_ambiguous_numeric_path_does_not_slow_traversal() {
        let levels = 31;
        let text = r#"{"0":["#.repeat(levels) + "7" + &"]}".repeat(levels);
        let path = ["0"; 32].join(".");
        assert!(render(&text, &path).len() < 2_000);
        let once = ["0"; 4].join(".");
        assert_eq!(render(r#"{"0":[{"0":[7]}]}"#, &once), ["7"]);
    }

    #[test]
    fn a_filter_finds_what_mongodb_finds() {
        let text = r#"{"e":[],"p":[1],"n":[[1,2]],"d":[[{"b":1}]],"i":[{"b":5},{"b":{"c":1}}],"s":7,"o":{"0":[3]},"z":[{"0":[4]}]}"#;
        let render = |path: &str| -> Vec<String> {
            let found =
                parse("field", path).unwrap().filter_values(&Document { id: "d", text, metadata: Metadata::default() });
            let render = |FoundValue { value, expands_lists }: FoundValue<'_>| {
                let value = value.as_ref().map_or("-".to_owned(), to_json);
                if expands_lists { value } else { format!("={value}") }
            };
            found.into_iter().map(render).collect()
        };
        for (path, found) in [
            ("x", vec!["-"]),
            ("s.x", vec!["-"]),
            ("e", vec!["[]"]),
            ("e.b", vec![]),
            ("p.b", vec![]),
            ("p.0", vec!["=1"]),
            ("p.0.b", vec![]),
            ("n.0", vec!["=[1,2]"]),
            ("n.0.1", vec!["=2"]),
            ("d.b", vec![]),
            ("d.0.b", vec!["1"]),
            ("i.b.c", vec!["-", "1"]),
            ("i.1.b", vec!["-", "-", r#"{"c":1}"#]),
            ("o.0", vec!["[3]"]),
            ("z.0", vec!["[4]", r#"={"0":[4]}"#]),
        ] {
            assert_eq!(render(path), found, "{path}");
        }
        let path = segments("field", "i.b.c").unwrap();
        assert_eq!(first_list(text, &path).map(|(position, list)| (position, list.len())), Some((1, 23)));
        assert_eq!(first_list(text, &path[1..]), None);
    }
}
