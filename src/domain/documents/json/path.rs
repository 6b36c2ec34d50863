//! Paths into documents, and the values that they lead to.
//!
//! A path is a sequence of names with dots between them, as in [`value::path`]. It goes through a list as in MongoDB: into
//! the element with that number, if the name is a number, and into every element that is an object. So a path may lead to
//! several values. An object in a list that lacks the member counts as a missing value, and so does a number with too large
//! an exponent to be compared.
//!
//! *Filters* use [`Path::found`]. It distinguishes an element that was selected by its number from other values, and finds
//! nothing at all in a list without objects. *Sort orders and indexes* use [`Path::values`], which always yields something,
//! if only a missing value, so that every document has a place in them.
//!
//! Values are found in the JSON text itself: a document is never parsed as a whole.
//!
//! `_id`, `_created_at`, `_updated_at`, `_revision` and `_owner` are built-in fields: they are not in the document's text,
//! but are known to the store.

use std::{borrow::Cow, collections::HashSet, fmt};

use meshstore_api::{Error, Result, limits};
use serde_json::value::RawValue;

use super::datetime;
use crate::query::{
    Field,
    decimal::Decimal,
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
    pub(crate) known: Known<'a>,
}

/// The built-in fields of a document, except its id, and the schema's knowledge of moments.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Known<'a> {
    /// When it was inserted, in milliseconds since 1970.
    pub(crate) created_at_ms: u64,
    /// When it was last written, in milliseconds since 1970.
    pub(crate) updated_at_ms: u64,
    /// The revision that wrote it last.
    pub(crate) revision: u64,
    /// The service that inserted it.
    pub(crate) owner: &'a str,
    /// The fields that hold [moments](moment), as the schema of its collection says.
    pub(crate) moments: &'a [Vec<Segment>],
}

/// The names of the built-in fields. No member of a document may have such a name.
const KNOWN: [(&str, Stamp); 4] = [
    ("_created_at", Stamp::CreatedAt),
    ("_updated_at", Stamp::UpdatedAt),
    ("_revision", Stamp::Revision),
    ("_owner", Stamp::Owner),
];
/// Most names in a path.
const SEGMENTS: usize = 32;
/// The built-in field for the id.
pub(crate) const ID: &str = "_id";
/// The prefix by which an index names a field whose moments it orders. No field of a document has such a name.
pub(crate) const MOMENTS: &str = "$date";

/// A built-in field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Stamp {
    /// When it was inserted, as `2026-11-30T17:25:20.123Z`.
    CreatedAt,
    /// When it was last written.
    UpdatedAt,
    /// The revision that wrote it last.
    Revision,
    /// The service that inserted it.
    Owner,
}

/// A path into a document.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Path {
    /// The id.
    Id,
    /// A built-in field.
    Known(Stamp),
    /// A value in the document's text.
    Of(Vec<Segment>),
}

/// Whether a name is that of a built-in field, and so not allowed for members of documents.
pub(crate) fn is_known(name: &str) -> bool {
    KNOWN.iter().any(|(known, _)| *known == name)
}

/// Parses a path into a document. Errors: `InvalidArgument` naming `place`.
pub(crate) fn parse(place: &str, name: &str) -> Result<Path> {
    if name == ID {
        return Ok(Path::Id);
    }
    match KNOWN.iter().find(|(known, _)| *known == name) {
        Some((_, stamp)) => Ok(Path::Known(*stamp)),
        None => {
            let path = segments(place, name)?;
            match path.first().map(Segment::name) {
                Some(first) if first == ID || is_known(first) => {
                    Err(Error::invalid(place, name, format!("{first} has no fields of its own")))
                }
                _ => Ok(Path::Of(path)),
            }
        }
    }
}

/// Parses a path into any value. Errors: `InvalidArgument` naming `place`.
pub(crate) fn segments(place: &str, name: &str) -> Result<Vec<Segment>> {
    let wrong = |rule: String| Error::invalid(place, name, rule);
    if name.len() > limits::FIELD_BYTES {
        return Err(wrong(format!("must be at most {} bytes long, is {}", limits::FIELD_BYTES, name.len())));
    }
    let path = value::path(name).map_err(|rule| wrong(rule.into()))?;
    if path.len() > SEGMENTS {
        return Err(wrong(format!("must have at most {SEGMENTS} names, has {}", path.len())));
    }
    if path.iter().any(|segment| segment.name().starts_with('$')) {
        return Err(wrong("must not contain a name that begins with $, like operators do".into()));
    }
    Ok(path)
}

impl Path {
    /// The field by which indexes and plans know this path; `None`: it cannot be indexed.
    pub(crate) fn field(&self) -> Option<Field> {
        match self {
            Self::Id => Some(Field::Key),
            Self::Known(_) => None,
            Self::Of(path) => Some(Field::Value(path.clone())),
        }
    }

    /// The field by which this path is known to an index that orders the moments of these fields.
    pub(crate) fn indexed(&self, moments: &[Vec<Segment>]) -> Option<Field> {
        match self {
            Self::Of(path) if moments.contains(path) => Some(Field::Value(moments_of(path))),
            path => path.field(),
        }
    }

    /// Whether its values are compared as moments.
    pub(crate) fn is_moment(&self, moments: &[Vec<Segment>]) -> bool {
        match self {
            Self::Known(stamp) => matches!(stamp, Stamp::CreatedAt | Stamp::UpdatedAt),
            Self::Of(path) => moments.contains(path),
            Self::Id => false,
        }
    }

    /// The values that a filter finds.
    pub(crate) fn found<'a>(&self, document: &Document<'a>) -> Vec<Found<'a>> {
        match self {
            Self::Of(path) => found(document.text, path),
            _ => self.values(document).into_iter().map(Found::whole).collect(),
        }
    }

    /// The values by which documents are ordered, with each moment in its normal spelling; `None` for a missing value.
    pub(crate) fn ordered<'a>(&self, document: &Document<'a>) -> Vec<Option<Value<'a>>> {
        let values = self.values(document);
        if self.is_moment(document.known.moments) {
            return values.into_iter().map(|value| value.map(datetime::normalized)).collect();
        }
        values
    }

    /// The values; `None` for a missing one.
    pub(crate) fn values<'a>(&self, document: &Document<'a>) -> Vec<Option<Value<'a>>> {
        match self {
            Self::Id => vec![Some(Value::Text(Cow::Borrowed(document.id.as_bytes())))],
            Self::Known(stamp) => vec![stamp.of(&document.known)],
            Self::Of(path) => values(document.text, path),
        }
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Id => f.write_str(ID),
            Self::Known(stamp) => {
                let name = KNOWN.iter().find(|(_, known)| known == stamp).map_or("", |(name, _)| name);
                f.write_str(name)
            }
            Self::Of(path) => f.write_str(&joined(path)),
        }
    }
}

/// The text of a path.
pub(crate) fn joined(path: &[Segment]) -> String {
    path.iter().map(ToString::to_string).collect::<Vec<_>>().join(".")
}

impl Stamp {
    fn of<'a>(self, known: &Known<'a>) -> Option<Value<'a>> {
        match self {
            Self::CreatedAt => Some(Value::Text(Cow::Owned(date(known.created_at_ms).into_bytes()))),
            Self::UpdatedAt => Some(Value::Text(Cow::Owned(date(known.updated_at_ms).into_bytes()))),
            Self::Revision => Decimal::parse(&known.revision.to_string()).map(Value::Number),
            Self::Owner => Some(Value::Text(Cow::Borrowed(known.owner.as_bytes()))),
        }
    }
}

/// Milliseconds since 1970 as a moment.
fn date(ms: u64) -> String {
    datetime::of_ms(i64::try_from(ms).unwrap_or(i64::MAX)).unwrap_or_default()
}

/// The name that an index gives to a field whose moments it orders.
pub(crate) fn moments_of(path: &[Segment]) -> Vec<Segment> {
    value::path(MOMENTS).unwrap_or_default().into_iter().chain(path.iter().cloned()).collect()
}

/// The field that an index means by such a name; `None`: it is an ordinary name.
pub(crate) fn field_of_moments(path: &[Segment]) -> Option<&[Segment]> {
    path.split_first().filter(|(first, _)| first.name() == MOMENTS).map(|(_, path)| path)
}

/// The values under a path in a JSON text; `None` for a missing one.
pub(crate) fn values<'a>(text: &'a str, path: &[Segment]) -> Vec<Option<Value<'a>>> {
    let mut found = Vec::new();
    let mut walk = Walk { show: |text: Option<&'a str>| found.push(text.and_then(Value::read)), been: HashSet::new() };
    walk.visit(text, path);
    if found.is_empty() {
        found.push(None);
    }
    found
}

/// Follows a path through a text, and calls `show` with each value; `None` where an object lacks the member.
struct Walk<F> {
    show: F,
    /// Visited places: the position in the text, and how much of the path was left there. A number in a path leads to the
    /// same element twice, once by its position and once as an object of the list. Without this, the work would double on
    /// every level.
    been: HashSet<(usize, usize)>,
}

impl<F> Walk<F> {
    fn visit<'a>(&mut self, text: &'a str, path: &[Segment])
    where
        F: FnMut(Option<&'a str>),
    {
        let Some((first, rest)) = path.split_first() else { return (self.show)(Some(text)) };
        match text.trim_start().as_bytes().first() {
            Some(b'{') => match value::find(text, std::slice::from_ref(first)) {
                Some(member) => self.visit(member, rest),
                None => (self.show)(None),
            },
            Some(b'[') => {
                let Ok(elements) = serde_json::from_str::<Vec<&'a RawValue>>(text) else { return };
                if let Some(element) = first.element().and_then(|at| elements.get(at)) {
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
        if self.been.insert((text.as_ptr() as usize, path.len())) {
            self.visit(text, path);
        }
    }
}

/// The elements of a value that is a list.
pub(crate) fn elements<'v>(value: &'v Value<'_>) -> Vec<Value<'v>> {
    let Value::List(text) = value else { return Vec::new() };
    Value::elements(text).unwrap_or_default().into_iter().flatten().collect()
}

/// A value as JSON text.
pub(crate) fn text_of(value: &Value<'_>) -> String {
    match value {
        Value::Null => "null".into(),
        Value::Bool(bool) => bool.to_string(),
        Value::Number(number) => number.to_json(),
        Value::Text(text) => serde_json::Value::from(String::from_utf8_lossy(text)).to_string(),
        Value::List(text) | Value::Object(text) => text.trim().to_owned(),
    }
}

/// A value that a filter finds.
#[derive(Clone, Debug)]
pub(crate) struct Found<'a> {
    /// `None`: the value is missing.
    pub(crate) value: Option<Value<'a>>,
    /// Whether the elements of a list are examined as well. They are not if the path has selected the list by its number in
    /// another.
    pub(crate) spreads: bool,
}

impl<'a> Found<'a> {
    /// A value whose elements are examined as well.
    fn whole(value: Option<Value<'a>>) -> Self {
        Self { value, spreads: true }
    }

    /// A value whose elements are not examined.
    pub(crate) fn alone(value: Value<'a>) -> Self {
        Self { value: Some(value), spreads: false }
    }
}

/// The values that a filter finds under a path of an object.
pub(crate) fn found<'a>(text: &'a str, path: &[Segment]) -> Vec<Found<'a>> {
    let mut search = Search { found: Vec::new(), been: HashSet::new() };
    search.object(text, path);
    search.found
}

/// The first list on the path, or at its end, and how many names lead there; `None`: there is none.
pub(crate) fn first_list<'a>(text: &'a str, path: &[Segment]) -> Option<(usize, &'a str)> {
    let mut text = text;
    let mut at = 0;
    while text.trim_start().starts_with('{') {
        text = value::find(text, std::slice::from_ref(path.get(at)?))?;
        at += 1;
    }
    text.trim_start().starts_with('[').then_some((at, text))
}

/// Follows a path through a text, as MongoDB's filters do.
struct Search<'a> {
    found: Vec<Found<'a>>,
    /// Visited places, as in [`Walk`].
    been: HashSet<(usize, usize)>,
}

impl<'a> Search<'a> {
    fn object(&mut self, text: &'a str, path: &[Segment]) {
        let Some((first, rest)) = path.split_first() else { return };
        let Some(member) = value::find(text, std::slice::from_ref(first)) else {
            return self.found.push(Found::whole(None));
        };
        match member.trim_start().as_bytes().first() {
            _ if rest.is_empty() => self.found.push(Found::whole(Value::read(member))),
            Some(b'{') => self.object(member, rest),
            Some(b'[') => self.list(member, rest),
            _ => self.found.push(Found::whole(None)),
        }
    }

    fn list(&mut self, text: &'a str, path: &[Segment]) {
        let Some((first, rest)) = path.split_first() else { return };
        let elements: Vec<&'a RawValue> = serde_json::from_str(text).unwrap_or_default();
        for (at, element) in elements.into_iter().map(RawValue::get).enumerate() {
            if element.starts_with('{') {
                self.object_once(element, path);
            }
            if first.element() != Some(at) {
                continue;
            }
            match element.as_bytes().first() {
                _ if rest.is_empty() => self.found.push(Found { value: Value::read(element), spreads: false }),
                Some(b'{') => self.object_once(element, rest),
                Some(b'[') => self.list(element, rest),
                _ => {}
            }
        }
    }

    fn object_once(&mut self, text: &'a str, path: &[Segment]) {
        if self.been.insert((text.as_ptr() as usize, path.len())) {
            self.object(text, path);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(text: &str) -> Document<'_> {
        let known = Known {
            created_at_ms: 1_000,
            updated_at_ms: 1_764_523_520_123,
            revision: 7,
            owner: "billing",
            ..Known::default()
        };
        Document { id: "a1", text, known }
    }

    fn shown(text: &str, path: &str) -> Vec<String> {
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
    fn a_path_goes_through_lists_as_mongodb_does() {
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
            assert_eq!(shown(text, path), found, "{path}");
        }
        assert_eq!(shown(r#"{"a":1e99999999999999999999}"#, "a"), ["-"]);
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
    fn a_path_of_numbers_takes_no_longer_for_being_ambiguous() {
        let levels = 31;
        let text = r#"{"0":["#.repeat(levels) + "7" + &"]}".repeat(levels);
        let path = ["0"; 32].join(".");
        assert!(shown(&text, &path).len() < 2_000);
        let once = ["0"; 4].join(".");
        assert_eq!(shown(r#"{"0":[{"0":[7]}]}"#, &once), ["7"]);
    }

    #[test]
    fn a_filter_finds_what_mongodb_finds() {
        let text = r#"{"e":[],"p":[1],"n":[[1,2]],"d":[[{"b":1}]],"i":[{"b":5},{"b":{"c":1}}],"s":7,"o":{"0":[3]},"z":[{"0":[4]}]}"#;
        let shown = |path: &str| -> Vec<String> {
            let found = parse("field", path).unwrap().found(&Document { id: "d", text, known: Known::default() });
            let shown = |Found { value, spreads }: Found<'_>| {
                let value = value.as_ref().map_or("-".to_owned(), text_of);
                if spreads { value } else { format!("={value}") }
            };
            found.into_iter().map(shown).collect()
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
            assert_eq!(shown(path), found, "{path}");
        }
        let path = segments("field", "i.b.c").unwrap();
        assert_eq!(first_list(text, &path).map(|(at, list)| (at, list.len())), Some((1, 23)));
        assert_eq!(first_list(text, &path[1..]), None);
    }
}
