//! Tokenizer and stemmer: splits texts into words, and finds the stem that the forms of a word have in common.
//!
//! Word boundaries follow Unicode (UAX #29), which also splits text that has no spaces. In addition, anything other
//! than letters, digits and apostrophes separates words: `data.insert` and `read_only` are two words each. Case is
//! ignored. So are accents on Latin and Greek letters, which are removed after stemming.

use std::fmt;

use frostem::{Algorithm, Stemmer};
use unicode_normalization::{UnicodeNormalization as _, char::is_combining_mark};
use unicode_segmentation::UnicodeSegmentation as _;

/// Identifies this module's rules and the stemmer version with which persisted entries were built.
pub(super) const ANALYSIS: u32 = 1;
/// Longer words are truncated to this length, in bytes.
const MAX_WORD_BYTES: usize = 64;

/// The languages for which there is a stemmer.
const LANGUAGES: [(&str, Algorithm); 16] = [
    ("danish", Algorithm::Danish),
    ("dutch", Algorithm::Dutch),
    ("english", Algorithm::English),
    ("finnish", Algorithm::Finnish),
    ("french", Algorithm::French),
    ("german", Algorithm::German),
    ("hungarian", Algorithm::Hungarian),
    ("italian", Algorithm::Italian),
    ("norwegian", Algorithm::Norwegian),
    ("polish", Algorithm::Polish),
    ("portuguese", Algorithm::Portuguese),
    ("romanian", Algorithm::Romanian),
    ("russian", Algorithm::Russian),
    ("spanish", Algorithm::Spanish),
    ("swedish", Algorithm::Swedish),
    ("turkish", Algorithm::Turkish),
];
/// The language name that disables stemming: each word is its own stem.
const NONE: &str = "none";
/// The language if none is named.
const DEFAULT: &str = "english";

/// The names of all languages.
pub(super) fn language_names() -> impl Iterator<Item = &'static str> {
    LANGUAGES.iter().map(|(name, _)| *name).chain([NONE])
}

/// A language, with its stemmer.
#[derive(Clone, Copy)]
pub(super) struct Language {
    name: &'static str,
    stemmer: Option<Stemmer>,
}

impl fmt::Debug for Language {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name)
    }
}

impl Language {
    /// The language with this name; English if it is empty. `None` if it is unknown.
    pub(super) fn from_name(name: &str) -> Option<Self> {
        let name = if name.is_empty() { DEFAULT } else { name };
        if name == NONE {
            return Some(Self { name: NONE, stemmer: None });
        }
        let (name, algorithm) = *LANGUAGES.iter().find(|(listed, _)| *listed == name)?;
        Some(Self { name, stemmer: Some(Stemmer::new(algorithm)) })
    }

    pub(super) fn name(self) -> &'static str {
        self.name
    }

    /// The stem of a word.
    pub(super) fn stem(self, word: &str) -> String {
        match self.stemmer {
            Some(stemmer) => fold(&stemmer.stem(word)),
            None => fold(word),
        }
    }
}

/// The words of a text, in lower case.
pub(super) fn words(text: &str) -> impl Iterator<Item = String> + '_ {
    let is_word_char =
        |letter: char| letter.is_alphanumeric() || is_combining_mark(letter) || matches!(letter, '\'' | '’');
    let parts = text.unicode_words().flat_map(move |word| word.split(move |letter| !is_word_char(letter)));
    parts.map(|part| part.trim_matches(['\'', '’'])).filter(|part| !part.is_empty()).map(|part| {
        let mut word = part.to_lowercase().replace('’', "'");
        word.truncate(word.floor_char_boundary(MAX_WORD_BYTES));
        word
    })
}

/// Removes the accents from Latin and Greek letters.
pub(super) fn fold(word: &str) -> String {
    if word.is_ascii() {
        return word.to_owned();
    }
    let mut strips_marks = false;
    let letters = word.nfd().filter(|letter| {
        if is_combining_mark(*letter) {
            return !strips_marks;
        }
        strips_marks = matches!(letter, 'a'..='z' | '\u{370}'..='\u{3ff}');
        true
    });
    letters.nfc().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn all(text: &str) -> Vec<String> {
        words(text).collect()
    }

    #[test]
    fn a_text_is_split_into_words() {
        assert_eq!(
            all("The quick-brown  FOX can’t, 'really', jump."),
            ["the", "quick", "brown", "fox", "can't", "really", "jump"]
        );
        assert_eq!(
            all("data.insert read_only 3.14 a@b.org"),
            ["data", "insert", "read", "only", "3", "14", "a", "b", "org"]
        );
        assert_eq!(all("咖啡 コーヒー"), ["咖", "啡", "コーヒー"]);
        assert_eq!(all("... --- ''"), Vec::<String>::new());
        assert_eq!(all(&"ä".repeat(100)), ["ä".repeat(32)]);
    }

    /// These stems are persisted in text indexes. If this test fails, `ANALYSIS` has to be changed, and not just the test.
    #[test]
    fn words_have_exactly_these_stems() {
        let stems = [
            ("", "connections", "connect"),
            ("english", "running", "run"),
            ("english", "café", "cafe"),
            ("english", "city's", "citi"),
            ("none", "running", "running"),
            ("danish", "undersøgelse", "undersøg"),
            ("dutch", "lichamelijkheden", "lichamelijk"),
            ("finnish", "edeltäjiinsä", "edeltaj"),
            ("french", "continuellement", "continuel"),
            ("german", "häuser", "haus"),
            ("hungarian", "babakocsijáért", "babakocs"),
            ("italian", "pronunciamento", "pronunc"),
            ("norwegian", "havnemyndighetene", "havnemynd"),
            ("polish", "książkami", "ksiazk"),
            ("portuguese", "quilométricas", "quilometr"),
            ("romanian", "abruptă", "abrupt"),
            ("russian", "вдовой", "вдов"),
            ("spanish", "cheques", "chequ"),
            ("swedish", "jaktkarlarne", "jaktkarl"),
            ("turkish", "kitapları", "kitap"),
        ];
        let actual =
            stems.map(|(language, word, _)| (language, word, Language::from_name(language).unwrap().stem(word)));
        assert_eq!(actual, stems.map(|(language, word, stem)| (language, word, stem.to_owned())));
        assert!(Language::from_name("klingon").is_none());
    }

    #[test]
    fn accents_matter_only_where_they_make_a_distinct_letter() {
        assert_eq!(fold("crème"), "creme");
        assert_eq!(fold("άνθρωπος"), "ανθρωπος");
        assert_eq!(fold("мой"), "мой");
        assert_eq!(fold("が"), "が");
    }
}
