//! Ranges of etcd's keys in rules: `KEY`, `PREFIX*`, `[START,END)` and `[START,)`, with other bytes percent-encoded.

use std::{fmt, str::FromStr};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};

use crate::model::key::{prefix_end, successor};

const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'%').add(b'*').add(b'[').add(b',');
/// The smallest key. As `range_end` it means that the range has no upper bound.
const ZERO: &[u8] = &[0];

/// A range of keys, in the form that etcd's requests use.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct KeyRange {
    /// The first key.
    pub key: Vec<u8>,
    /// The exclusive end of the range. Empty: only `key`. A zero byte: all keys from `key` on.
    pub range_end: Vec<u8>,
}

impl KeyRange {
    /// Creates a range. An empty `key` stands for the smallest key.
    pub fn new(key: &[u8], range_end: &[u8]) -> Self {
        Self { key: key.max(ZERO).into(), range_end: range_end.into() }
    }

    /// All keys.
    pub fn all() -> Self {
        Self::new(ZERO, ZERO)
    }

    /// No key.
    pub fn none() -> Self {
        Self::new(&[1], &[1])
    }

    /// Whether it has no key.
    pub fn is_empty(&self) -> bool {
        self.end().is_some_and(|end| end <= self.key)
    }

    fn end(&self) -> Option<Vec<u8>> {
        match self.range_end.as_slice() {
            [] => Some(successor(&self.key)),
            ZERO => None,
            end => Some(end.into()),
        }
    }

    /// Whether each of its keys is in one of these ranges.
    pub fn is_covered_by(&self, mut others: Vec<&Self>) -> bool {
        others.sort();
        let mut first_uncovered = self.key.clone();
        for other in others {
            if other.key > first_uncovered {
                break;
            }
            let Some(end) = other.end() else { return true };
            first_uncovered = first_uncovered.max(end);
        }
        self.end().is_some_and(|end| end <= first_uncovered)
    }
}

impl fmt::Display for KeyRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let key = percent_encode(&self.key, ESCAPED);
        match self.range_end.as_slice() {
            [] => write!(f, "{key}"),
            ZERO if self.key == ZERO => f.write_str("*"),
            ZERO => write!(f, "[{key},)"),
            end if prefix_end(&self.key).as_deref() == Some(end) => write!(f, "{key}*"),
            end => write!(f, "[{key},{})", percent_encode(end, ESCAPED)),
        }
    }
}

impl FromStr for KeyRange {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let syntax_error = "keys of etcd must be KEY, PREFIX*, [START,END) with START before END, or [START,)";
        let decode = |part: &str| percent_decode_str(part).collect::<Vec<u8>>();
        let range = if let Some(bounds) = text.strip_prefix('[') {
            let (start, end) =
                bounds.strip_suffix(')').and_then(|bounds| bounds.split_once(',')).ok_or(syntax_error)?;
            Self::new(&decode(start), decode(end).as_slice().max(ZERO))
        } else if let Some(prefix) = text.strip_suffix('*').map(decode) {
            Self::new(&prefix, prefix_end(&prefix).as_deref().unwrap_or(ZERO))
        } else {
            Self::new(&decode(text), &[])
        };
        if text.is_empty() || range.is_empty() { Err(syntax_error.into()) } else { Ok(range) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_range_round_trips_through_text() {
        let keys: [&[u8]; 10] = [b"", b"\0", b"a", b"b", b"a*", b"[a,b)", b"%41", b"a b\n", b"\xff", b"a\xff"];
        for range in keys.iter().flat_map(|key| keys.map(|end| KeyRange::new(key, end))) {
            assert_eq!(range.to_string().parse().ok(), Some(range).filter(|range| !range.is_empty()));
        }
    }

    #[test]
    fn ranges_cover_together_unless_there_is_a_gap() {
        let granted = ["[c,e)", "[a,c)", "e", "g*", "[x,)"].map(|text| text.parse::<KeyRange>().unwrap());
        let is_covered = |text: &str| text.parse::<KeyRange>().unwrap().is_covered_by(granted.iter().collect());
        assert!(["[a,e)", "[b,e%00)", "e", "gg*", "[y,)"].into_iter().all(is_covered));
        assert!(!["*", "e*", "f", "[a,h)", "h", "[w,)"].into_iter().any(is_covered));
        assert!(KeyRange::none().is_covered_by(vec![]));
    }
}
