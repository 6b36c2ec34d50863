//! Full-text search: an inverted index that says which documents contain certain words, and how relevant they are.
//!
//! **Entries.** A document has an entry for each word in the indexed fields, and for each word's stem, which all forms
//! of the word share ([`analyzer`]). An entry holds how often the term occurs as a stem, how often it occurs as the
//! exact word, and how many entries the document has. Occurrences are weighted: one in a field of weight 3 counts three
//! times. So the entries alone are enough to find documents ([`query`]) and to rank them ([`rank`]); only phrases are
//! checked against the documents themselves. Stems are stored because a search could not enumerate all forms of a word.
//!
//! These are ordinary index entries, written by the same transactions as all others. So there are no segments to merge.
//!
//! Stems and folded words are persisted. Any change to how they are computed requires changing [`analyzer::ANALYSIS`],
//! and rebuilding the indexes that were built with the old value.

mod analyzer;
mod candidates;
mod postings;
mod query;
mod rank;
mod table;

use std::collections::BTreeMap;

use bytes::Bytes;
use meshstore_api::{
    Error, Result,
    model::{document::TextIndex, key::PREFIX_BYTES},
};
use meshstore_core::View;
use meshstore_store::codec;
use serde::{Deserialize, Serialize};

use self::{analyzer::Language, query::Phrase};
pub(super) use self::{
    query::TextQuery,
    rank::{Hit, HitRange, Ranking, Visibility},
};
use super::json::path::{self, Document, Path, SortPath};
use crate::query::value::Value;

/// Maximum number of fields of a text index.
pub(super) const MAX_FIELDS: usize = 16;
/// Greatest weight of a field.
const MAX_WEIGHT: u32 = 1_000;

/// The settings that are stored for a text index in addition to its definition. Frozen (in kind `Collection`, version
/// 2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredText {
    /// Identifies the index: the scope of its entries.
    pub(super) scope: u32,
    /// The value of [`analyzer::ANALYSIS`] with which its entries were built.
    analysis: u32,
    language: String,
    /// One for each field.
    weights: Vec<u32>,
}

/// The payload of an entry. Frozen.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Counts {
    /// How often the entry occurs as the stem of a word.
    stem: u32,
    /// How often it occurs as the word itself.
    word: u32,
    /// How many entries the document has: a measure of its length.
    entries: u32,
}

/// How a text index splits the fields of documents into words.
#[derive(Clone, Debug)]
pub(super) struct TextIndexer {
    language: Language,
    weights: Vec<u32>,
}

/// Checks a declaration, and fills in its defaults. Errors: `InvalidArgument` naming `location`.
pub(super) fn normalize(location: &str, declared: &TextIndex, fields: usize) -> Result<TextIndex> {
    let language = Language::from_name(&declared.language).ok_or_else(|| {
        let rule = format!("must be one of {}", analyzer::language_names().collect::<Vec<_>>().join(", "));
        Error::invalid(format!("{location}.language"), &declared.language, rule)
    })?;
    let location = format!("{location}.weights");
    if !declared.weights.is_empty() && declared.weights.len() != fields {
        let rule = format!("must have one weight for each of the {fields} fields, or none");
        return Err(Error::invalid(location, format!("{} weights", declared.weights.len()), rule));
    }
    if let Some(weight) = declared.weights.iter().find(|weight| !(1..=MAX_WEIGHT).contains(*weight)) {
        return Err(Error::invalid(location, weight.to_string(), format!("must be from 1 to {MAX_WEIGHT}")));
    }
    let mut weights = declared.weights.clone();
    weights.resize(fields, 1);
    Ok(TextIndex { language: language.name().into(), weights })
}

impl TextIndexer {
    /// Opens a stored index. Errors: `InvalidArgument` if this release does not know its analysis or language.
    pub(super) fn open(stored: &StoredText) -> Result<Self> {
        let language = Language::from_name(&stored.language).filter(|_| stored.analysis == analyzer::ANALYSIS);
        let unknown =
            || Error::invalid("text", format!("{stored:?}"), "uses a text analysis that this program does not know");
        Ok(Self { language: language.ok_or_else(unknown)?, weights: stored.weights.clone() })
    }

    /// Creates an index from a declaration that was checked. Errors: `InvalidArgument`.
    pub(super) fn new(TextIndex { language, weights }: &TextIndex) -> Result<Self> {
        let language = Language::from_name(language)
            .ok_or_else(|| Error::invalid("language", language, "must be a supported language"))?;
        Ok(Self { language, weights: weights.clone() })
    }

    pub(super) fn stored(&self, scope: u32) -> StoredText {
        StoredText {
            scope,
            analysis: analyzer::ANALYSIS,
            language: self.language.name().into(),
            weights: self.weights.clone(),
        }
    }

    pub(super) fn to_spec(&self) -> TextIndex {
        TextIndex { language: self.language.name().into(), weights: self.weights.clone() }
    }

    /// Searches the index whose entries are in `scope`, and ranks the matches.
    pub(super) fn search(
        &self,
        view: &View,
        scope: u32,
        query: &TextQuery,
        visibility: Visibility<'_>,
    ) -> Result<Ranking> {
        Ranking::find(view, scope, self.language, query, visibility)
    }

    /// The entries of a document, each with its payload.
    pub(super) fn entries(&self, fields: &[SortPath], document: &Document<'_>) -> Vec<(Bytes, Bytes)> {
        let mut terms: BTreeMap<String, Counts> = BTreeMap::new();
        for (SortPath { path, .. }, weight) in fields.iter().zip(&self.weights) {
            for text in strings(document, path) {
                for word in analyzer::words(&text) {
                    let stem = &mut terms.entry(self.language.stem(&word)).or_default().stem;
                    *stem = stem.saturating_add(*weight);
                    let word = &mut terms.entry(analyzer::fold(&word)).or_default().word;
                    *word = word.saturating_add(*weight);
                }
            }
        }
        let entries = u32::try_from(terms.len()).unwrap_or(u32::MAX);
        let entry = |(term, counts): (String, Counts)| {
            let payload = codec::encode_payload(&Counts { entries, ..counts });
            (Bytes::from(term), Bytes::from(payload))
        };
        terms.into_iter().map(entry).collect()
    }

    /// Whether a document has all phrases that are required, and none of the excluded ones.
    pub(super) fn has_phrases(&self, fields: &[SortPath], document: &Document<'_>, query: &TextQuery) -> bool {
        if query.phrases.is_empty() && query.excluded_phrases.is_empty() {
            return true;
        }
        let strings = fields.iter().flat_map(|SortPath { path, .. }| strings(document, path));
        let strings: Vec<Vec<String>> =
            strings.map(|text| analyzer::words(&text).map(|word| analyzer::fold(&word)).collect()).collect();
        let has_phrase =
            |Phrase(phrase): &Phrase| strings.iter().any(|text| text.windows(phrase.len()).any(|part| part == phrase));
        query.phrases.iter().all(has_phrase) && !query.excluded_phrases.iter().any(has_phrase)
    }
}

/// A document's id, which is its complete key without the scope prefix.
fn id(key: &[u8]) -> &[u8] {
    key.get(PREFIX_BYTES..).unwrap_or_default()
}

/// The texts under a path, including the elements of lists.
fn strings(document: &Document<'_>, path: &Path) -> Vec<String> {
    let mut strings = Vec::new();
    let mut add = |value: &Value<'_>| {
        if let Value::Text(text) = value {
            strings.push(String::from_utf8_lossy(text).into_owned());
        }
    };
    for value in path.values(document).into_iter().flatten() {
        add(&value);
        path::elements(&value).iter().for_each(&mut add);
    }
    strings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn persisted_data_has_exactly_these_bytes() {
        let text =
            TextIndexer::open(&StoredText { scope: 7, analysis: 1, language: "english".into(), weights: vec![3, 1] });
        let fields = ["title", "tags"].map(|name| SortPath { path: path::parse("", name).unwrap(), descending: false });
        let json = r#"{"title":"Roasted Cafés","tags":["roast",["none"],7,"10 %"],"other":"none"}"#;
        let document = Document { id: "d", text: json, metadata: path::Metadata::default() };
        let entries = text.unwrap().entries(&fields, &document);
        let entries: Vec<(&str, &[u8])> =
            entries.iter().map(|(term, payload)| (std::str::from_utf8(term).unwrap(), payload.as_ref())).collect();
        let expected: [(&str, &[u8]); 5] = [
            ("10", &[1, 1, 5]),
            ("cafe", &[3, 0, 5]),
            ("cafes", &[0, 3, 5]),
            ("roast", &[4, 1, 5]),
            ("roasted", &[0, 3, 5]),
        ];
        assert_eq!(entries, expected);
    }
}
