//! Shared by the readers and writers: lazily compiled regular expressions, and functions on raw JSON text, which
//! preserves the digits of numbers and the order of members.

use std::{borrow::Cow, fmt};

use serde::{
    Deserialize, Deserializer,
    de::{IgnoredAny, MapAccess, Visitor},
};
use serde_json::value::RawValue;

/// A regular expression that is compiled at its first use.
#[macro_export]
macro_rules! pattern {
    ($source:expr) => {{
        static PATTERN: std::sync::LazyLock<regex::Regex> =
            std::sync::LazyLock::new(|| $crate::syntax::compile($source));
        &*PATTERN
    }};
}
pub use pattern;

/// Compiles the source of a [`pattern!`].
#[expect(clippy::expect_used, reason = "patterns are constants of the program")]
pub fn compile(source: &'static str) -> regex::Regex {
    regex::Regex::new(source).expect("a valid pattern")
}

/// The text of a group; empty if it took no part in the match.
pub fn group<'t>(captures: &regex::Captures<'t>, index: usize) -> &'t str {
    captures.get(index).map_or("", |group| group.as_str())
}

/// Whether a text is one JSON value.
pub fn is_json(text: &str) -> bool {
    serde_json::from_str::<IgnoredAny>(text).is_ok()
}

/// A text as a JSON string.
pub fn quote(text: &str) -> String {
    serde_json::to_string(text).unwrap_or_default()
}

/// The text of a JSON string. It is borrowed unless it has escapes.
#[derive(Deserialize)]
struct Text<'t>(#[serde(borrow)] Cow<'t, str>);

/// The text of a JSON string; `None` for any other JSON, and for a string with a lone surrogate.
pub(crate) fn unquote(json: &str) -> Option<Cow<'_, str>> {
    serde_json::from_str(json).ok().map(|Text(text)| text)
}

/// The names and JSON texts of the members of an object, in their order; `None` for any other text.
pub fn members(json: &str) -> Option<Vec<(Cow<'_, str>, &str)>> {
    struct Members;
    impl<'t> Visitor<'t> for Members {
        type Value = Vec<(Cow<'t, str>, &'t str)>;

        fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
            f.write_str("an object")
        }

        fn visit_map<A: MapAccess<'t>>(self, mut members: A) -> Result<Self::Value, A::Error> {
            let mut all = Vec::new();
            while let Some((Text(name), value)) = members.next_entry::<_, &RawValue>()? {
                all.push((name, value.get()));
            }
            Ok(all)
        }
    }
    serde_json::Deserializer::from_str(json).deserialize_map(Members).ok()
}
