//! Parses text searches: words, word prefixes, phrases, and exclusions.
//!
//! ```text
//! coffee "dark roast" -milk espre*
//! ```
//!
//! A document matches if it contains all of the phrases and none of the words and phrases that are prefixed with a
//! minus. If there are no phrases, it must also contain at least one of the words. A word matches all of its forms, but
//! words in a phrase match only as they are written.

use std::collections::BTreeMap;

use meshstore_api::{Error, Result};
use serde_json::value::RawValue;

use super::analyzer::{fold, words};

/// Longest text that is searched for, in bytes.
const MAX_SEARCH_BYTES: usize = 1_024;
/// Maximum number of words in a search.
const MAX_WORDS: usize = 32;

/// A sequence of words, without accents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Phrase(pub(super) Vec<String>);

/// The parsed `$search` string of a `$text` filter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::documents) struct TextQuery {
    pub(super) words: Vec<String>,
    /// Prefixes of words, without accents.
    pub(super) prefixes: Vec<String>,
    pub(super) phrases: Vec<Phrase>,
    pub(super) excluded: Vec<String>,
    pub(super) excluded_phrases: Vec<Phrase>,
}

impl TextQuery {
    /// Parses `{"$search": "..."}`. Errors: `InvalidArgument` naming the location.
    pub(in crate::documents) fn parse(text: &str, location: &str) -> Result<Self> {
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)
            .map_err(|_| Error::invalid(location, text, "must be an object like {\"$search\": \"coffee\"}"))?;
        if let Some(other) = members.keys().find(|name| *name != "$search") {
            let rule =
                "is not an option of $text; the index sets the language, and case and accents are always ignored";
            return Err(Error::invalid(format!("{location}.{other}"), "", rule));
        }
        let location = format!("{location}.$search");
        let search = members.get("$search").map_or("null", |search| search.get());
        let search: String =
            serde_json::from_str(search).map_err(|_| Error::invalid(&location, search, "must be a string"))?;
        if search.len() > MAX_SEARCH_BYTES {
            let rule = format!("must be at most {MAX_SEARCH_BYTES} bytes long, is {}", search.len());
            return Err(Error::invalid(location, "", rule));
        }
        let query = Self::parse_search(&search).map_err(|rule| Error::invalid(&location, &search, rule))?;
        let phrases = query.phrases.iter().chain(&query.excluded_phrases).map(|phrase| phrase.0.len());
        let single_terms = query.words.len() + query.prefixes.len();
        if single_terms + query.excluded.len() + phrases.sum::<usize>() > MAX_WORDS {
            return Err(Error::invalid(location, search, format!("must have at most {MAX_WORDS} words")));
        }
        if single_terms == 0 && query.phrases.is_empty() {
            return Err(Error::invalid(
                location,
                search,
                "must have at least one word to search for, not only excluded ones",
            ));
        }
        Ok(query)
    }

    fn parse_search(search: &str) -> Result<Self, &'static str> {
        let mut query = Self::default();
        let mut rest = search.trim_start();
        while !rest.is_empty() {
            let excluded = rest.starts_with('-');
            rest = rest.strip_prefix('-').unwrap_or(rest);
            if let Some(quoted) = rest.strip_prefix('"') {
                let (phrase, after) = quoted.split_once('"').ok_or("must have a closing \" for each opening one")?;
                rest = after.trim_start();
                let phrase: Vec<String> = words(phrase).map(|word| fold(&word)).collect();
                let into = if excluded { &mut query.excluded_phrases } else { &mut query.phrases };
                into.extend((!phrase.is_empty()).then_some(Phrase(phrase)));
                continue;
            }
            let end = rest.find(|letter: char| letter.is_whitespace() || letter == '"').unwrap_or(rest.len());
            let (term, after) = rest.split_at(end);
            rest = after.trim_start();
            let prefix = term.strip_suffix('*');
            let mut found: Vec<String> = words(prefix.unwrap_or(term)).collect();
            if prefix.is_some() {
                if excluded {
                    return Err("must not exclude a prefix: only words and phrases can be excluded with -");
                }
                query.prefixes.extend(found.pop().map(|word| fold(&word)));
            }
            if excluded { query.excluded.extend(found) } else { query.words.extend(found) }
        }
        Ok(query)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phrase(words: &[&str]) -> Phrase {
        Phrase(words.iter().map(|word| (*word).to_owned()).collect())
    }

    #[test]
    fn the_search_syntax_is_parsed() {
        let parse_search = |search: &str| {
            TextQuery::parse(&serde_json::json!({ "$search": search }).to_string(), "filter.$text").unwrap()
        };
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let all = parse_search(r#"Coffee "Dark Röast" -milk espre* -"instant  powder" read-only"#);
        assert_eq!(all.words, owned(&["coffee", "read", "only"]));
        assert_eq!(all.prefixes, owned(&["espre"]));
        assert_eq!(all.phrases, [phrase(&["dark", "roast"])]);
        assert_eq!(all.excluded, owned(&["milk"]));
        assert_eq!(all.excluded_phrases, [phrase(&["instant", "powder"])]);
        assert_eq!(parse_search("a\"b\"").phrases, [phrase(&["b"])]);
    }

    #[test]
    fn an_invalid_search_is_refused() {
        let many = serde_json::json!({ "$search": "a ".repeat(33) }).to_string();
        let long = serde_json::json!({ "$search": "a".repeat(1_025) }).to_string();
        for (text, location) in [
            ("1", "text"),
            ("{}", "text.$search"),
            (r#"{"$search":1}"#, "text.$search"),
            (r#"{"$search":""}"#, "text.$search"),
            (r#"{"$search":"-milk"}"#, "text.$search"),
            (r#"{"$search":"a \"b"}"#, "text.$search"),
            (r#"{"$search":"a -b*"}"#, "text.$search"),
            (r#"{"$search":"a","$language":"german"}"#, "text.$language"),
            (&many, "text.$search"),
            (&long, "text.$search"),
        ] {
            match TextQuery::parse(text, "text") {
                Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, location, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }
}
