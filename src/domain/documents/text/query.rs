//! Parses text searches: words, prefixes of words, phrases, and what must not occur.
//!
//! ```text
//! coffee "dark roast" -milk espre*
//! ```
//!
//! A document matches if it has all of the phrases and nothing that follows a minus. If there are no phrases it must also
//! have at least one of the words. A word is found in all of its forms, but words in a phrase only as they are written.

use std::collections::BTreeMap;

use meshstore_api::{Error, Result};
use serde_json::value::RawValue;

use super::analyzer::{fold, words};

/// Longest text that is searched for, in bytes.
const SEARCH_BYTES: usize = 1_024;
/// Most words in a search.
const WORDS: usize = 32;

/// A sequence of words, without accents.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Phrase(pub(super) Vec<String>);

/// See the module's text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(in crate::documents) struct Wanted {
    pub(super) words: Vec<String>,
    /// Prefixes of words, without accents.
    pub(super) beginnings: Vec<String>,
    pub(super) phrases: Vec<Phrase>,
    pub(super) without: Vec<String>,
    pub(super) without_phrases: Vec<Phrase>,
}

impl Wanted {
    /// Parses `{"$search": "..."}`. Errors: `InvalidArgument` naming the place.
    pub(in crate::documents) fn parse(text: &str, place: &str) -> Result<Self> {
        let members: BTreeMap<String, &RawValue> = serde_json::from_str(text)
            .map_err(|_| Error::invalid(place, text, "must be an object like {\"$search\": \"coffee\"}"))?;
        if let Some(other) = members.keys().find(|name| *name != "$search") {
            let rule =
                "is not an option of $text; the index sets the language, and case and accents are always ignored";
            return Err(Error::invalid(format!("{place}.{other}"), "", rule));
        }
        let place = format!("{place}.$search");
        let search = members.get("$search").map_or("null", |search| search.get());
        let search: String =
            serde_json::from_str(search).map_err(|_| Error::invalid(&place, search, "must be a string"))?;
        if search.len() > SEARCH_BYTES {
            let rule = format!("must be at most {SEARCH_BYTES} bytes long, is {}", search.len());
            return Err(Error::invalid(place, "", rule));
        }
        let wanted = Self::read(&search).map_err(|rule| Error::invalid(&place, &search, rule))?;
        let phrases = wanted.phrases.iter().chain(&wanted.without_phrases).map(|phrase| phrase.0.len());
        let alone = wanted.words.len() + wanted.beginnings.len();
        if alone + wanted.without.len() + phrases.sum::<usize>() > WORDS {
            return Err(Error::invalid(place, search, format!("must have at most {WORDS} words")));
        }
        if alone == 0 && wanted.phrases.is_empty() {
            return Err(Error::invalid(
                place,
                search,
                "must have at least one word to search for, not only excluded ones",
            ));
        }
        Ok(wanted)
    }

    fn read(search: &str) -> Result<Self, &'static str> {
        let mut wanted = Self::default();
        let mut rest = search.trim_start();
        while !rest.is_empty() {
            let without = rest.starts_with('-');
            rest = rest.strip_prefix('-').unwrap_or(rest);
            if let Some(quoted) = rest.strip_prefix('"') {
                let (phrase, behind) = quoted.split_once('"').ok_or("must have a closing \" for each opening one")?;
                rest = behind.trim_start();
                let phrase: Vec<String> = words(phrase).map(|word| fold(&word)).collect();
                let into = if without { &mut wanted.without_phrases } else { &mut wanted.phrases };
                into.extend((!phrase.is_empty()).then_some(Phrase(phrase)));
                continue;
            }
            let end = rest.find(|letter: char| letter.is_whitespace() || letter == '"').unwrap_or(rest.len());
            let (term, behind) = rest.split_at(end);
            rest = behind.trim_start();
            let beginning = term.strip_suffix('*');
            let mut found: Vec<String> = words(beginning.unwrap_or(term)).collect();
            if beginning.is_some() {
                if without {
                    return Err("must not exclude a prefix: only words and phrases can be excluded with -");
                }
                wanted.beginnings.extend(found.pop().map(|word| fold(&word)));
            }
            if without { wanted.without.extend(found) } else { wanted.words.extend(found) }
        }
        Ok(wanted)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn phrase(words: &[&str]) -> Phrase {
        Phrase(words.iter().map(|word| (*word).to_owned()).collect())
    }

    #[test]
    fn a_search_is_read_as_people_write_it() {
        let read = |search: &str| {
            Wanted::parse(&serde_json::json!({ "$search": search }).to_string(), "filter.$text").unwrap()
        };
        let owned = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
        let all = read(r#"Coffee "Dark Röast" -milk espre* -"instant  powder" read-only"#);
        assert_eq!(all.words, owned(&["coffee", "read", "only"]));
        assert_eq!(all.beginnings, owned(&["espre"]));
        assert_eq!(all.phrases, [phrase(&["dark", "roast"])]);
        assert_eq!(all.without, owned(&["milk"]));
        assert_eq!(all.without_phrases, [phrase(&["instant", "powder"])]);
        assert_eq!(read("a\"b\"").phrases, [phrase(&["b"])]);
    }

    #[test]
    fn what_is_no_search_is_refused() {
        let many = serde_json::json!({ "$search": "a ".repeat(33) }).to_string();
        let long = serde_json::json!({ "$search": "a".repeat(1_025) }).to_string();
        for (text, place) in [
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
            match Wanted::parse(text, "text") {
                Err(Error::InvalidArgument { field, .. }) => assert_eq!(field, place, "{text}"),
                other => panic!("{text}: {other:?}"),
            }
        }
    }
}
