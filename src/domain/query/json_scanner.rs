//! A JSON scanner: finds the value at a path in a JSON text, and skips all other values without parsing them.
//!
//! Skipping a value only requires tracking strings and brackets, since the text was validated when it was stored. That
//! takes a fraction of the time of a parser, which decodes every number and every escape.

use std::{borrow::Cow, iter};

use super::value::{Segment, decode_string};

const LOW_BITS: u64 = u64::from_ne_bytes([1; 8]);
const HIGH_BITS: u64 = u64::from_ne_bytes([0x80; 8]);

/// A JSON text. The private functions take and return byte offsets in it; their `None` means that the text is malformed.
#[derive(Clone, Copy)]
pub(crate) struct JsonScanner<'a>(pub(crate) &'a str);

/// A member of an object, with its value as JSON text.
#[derive(Clone)]
pub(crate) struct Member<'a> {
    pub(crate) name: Cow<'a, str>,
    pub(crate) value: &'a str,
}

/// The initial capacity for an object's members.
const TYPICAL_MEMBERS: usize = 16;

/// The start and end offsets of a value in the text.
type Span = (usize, usize);

/// The result of looking for a path in one value.
struct Lookup {
    /// The span of the value at the path; `None` if there is none.
    found: Option<Span>,
    /// The end of the whole value, where scanning continues.
    end: usize,
}

/// The end of a string.
struct StringEnd {
    /// The offset of the closing quote.
    quote: usize,
    has_escapes: bool,
}

impl<'a> JsonScanner<'a> {
    /// The part at a path; `None` if there is none, or the text is malformed. The text is read once, however long the path is.
    pub(super) fn find(self, path: &[Segment]) -> Option<&'a str> {
        let (begin, end) = self.find_in_value(self.skip_whitespace(0), path)?.found?;
        self.0.get(begin..end)
    }

    /// The members of an object, in their order; none if the text is not an object.
    pub(crate) fn members(self) -> Vec<Member<'a>> {
        let mut members = Vec::with_capacity(TYPICAL_MEMBERS);
        members.extend(self.items(b'{', move |at| {
            let StringEnd { quote, has_escapes } = self.string_end(at)?;
            let name = match has_escapes {
                false => self.0.get(at + 1..quote)?.into(),
                true => String::from_utf8_lossy(&decode_string(self.0.get(at..=quote)?)?).into_owned().into(),
            };
            let colon = self.skip_whitespace(quote + 1);
            let (value, end) = self.value(self.skip_whitespace(colon + 1))?;
            Some((Member { name, value }, end))
        }));
        members
    }

    /// The elements of a list; none if the text is not a list.
    pub(crate) fn elements(self) -> impl Iterator<Item = &'a str> {
        self.items(b'[', move |at| self.value(at))
    }

    /// Iterates over the comma-separated items after an opening bracket. `read` returns the item at an offset, and its
    /// end.
    fn items<T>(self, bracket: u8, read: impl Fn(usize) -> Option<(T, usize)>) -> impl Iterator<Item = T> {
        let mut at = 0;
        iter::from_fn(move || {
            let separator = self.skip_whitespace(at);
            if self.byte(separator)? != if at == 0 { bracket } else { b',' } {
                return None;
            }
            let (item, end) = read(self.skip_whitespace(separator + 1))?;
            at = end;
            Some(item)
        })
    }

    /// The value that begins at `at`, and its end.
    fn value(self, at: usize) -> Option<(&'a str, usize)> {
        let end = self.value_end(at)?;
        Some((self.0.get(at..end)?, end))
    }

    fn byte(self, at: usize) -> Option<u8> {
        self.0.as_bytes().get(at).copied()
    }

    /// Looks for a path in the value that begins at `begin`.
    fn find_in_value(self, begin: usize, path: &[Segment]) -> Option<Lookup> {
        let Some((first, rest)) = path.split_first() else {
            let end = self.value_end(begin)?;
            return Some(Lookup { found: Some((begin, end)), end });
        };
        match self.byte(begin)? {
            b'{' => self.find_in_object(begin, first, rest),
            b'[' => self.find_in_list(begin, first, rest),
            _ => {
                let end = self.value_end(begin)?;
                // If the path runs into a number or string that Rust cannot represent, the whole text counts as having no such
                // field. Stored index entries depend on this rule.
                serde_json::from_str::<serde_json::Value>(self.0.get(begin..end)?).ok()?;
                Some(Lookup { found: None, end })
            }
        }
    }

    fn find_in_object(self, begin: usize, first: &Segment, rest: &[Segment]) -> Option<Lookup> {
        let mut at = self.skip_whitespace(begin + 1);
        let mut found = None;
        if self.byte(at)? == b'}' {
            return Some(Lookup { found: None, end: at + 1 });
        }
        loop {
            let name_start = at;
            let StringEnd { quote, has_escapes } = self.string_end(name_start)?;
            let is_match = match has_escapes {
                false => self.0.as_bytes().get(name_start + 1..quote)? == first.name().as_bytes(),
                true => decode_string(self.0.get(name_start..=quote)?)? == first.name().as_bytes(),
            };
            at = self.skip_whitespace(quote + 1);
            if self.byte(at)? != b':' {
                return None;
            }
            at = self.skip_whitespace(at + 1);
            if is_match {
                // If the member occurs several times, the last one counts.
                let lookup = self.find_in_value(at, rest)?;
                found = lookup.found;
                at = lookup.end;
            } else {
                at = self.value_end(at)?;
            }
            at = self.skip_whitespace(at);
            match self.byte(at)? {
                b',' => at = self.skip_whitespace(at + 1),
                b'}' => return Some(Lookup { found, end: at + 1 }),
                _ => return None,
            }
        }
    }

    fn find_in_list(self, begin: usize, first: &Segment, rest: &[Segment]) -> Option<Lookup> {
        let mut at = self.skip_whitespace(begin + 1);
        let mut found = None;
        let mut position = 0;
        if self.byte(at)? == b']' {
            return Some(Lookup { found: None, end: at + 1 });
        }
        loop {
            if first.element() == Some(position) {
                let lookup = self.find_in_value(at, rest)?;
                found = lookup.found;
                at = lookup.end;
            } else {
                at = self.value_end(at)?;
            }
            position += 1;
            at = self.skip_whitespace(at);
            match self.byte(at)? {
                b',' => at = self.skip_whitespace(at + 1),
                b']' => return Some(Lookup { found, end: at + 1 }),
                _ => return None,
            }
        }
    }

    fn skip_whitespace(self, mut at: usize) -> usize {
        while matches!(self.byte(at), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            at += 1;
        }
        at
    }

    /// The end of the value that begins at `at`.
    fn value_end(self, mut at: usize) -> Option<usize> {
        let begin = at;
        match self.byte(at)? {
            b'"' => return self.string_end(at).map(|end| end.quote + 1),
            b'{' | b'[' => {}
            _ => {
                while !matches!(self.byte(at), None | Some(b',' | b'}' | b']' | b' ' | b'\n' | b'\r' | b'\t')) {
                    at += 1;
                }
                return (at > begin).then_some(at);
            }
        }
        let mut depth = 0usize;
        loop {
            match self.byte(at)? {
                b'"' => at = self.string_end(at)?.quote,
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth == 1 => return Some(at + 1),
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            at += 1;
        }
    }

    /// The end of the string that begins at `at`.
    fn string_end(self, at: usize) -> Option<StringEnd> {
        if self.byte(at)? != b'"' {
            return None;
        }
        let mut at = at + 1;
        let mut has_escapes = false;
        loop {
            at += quote_or_backslash(self.0.as_bytes().get(at..)?)?;
            if self.byte(at)? == b'"' {
                return Some(StringEnd { quote: at, has_escapes });
            }
            has_escapes = true;
            at += 2;
        }
    }
}

/// The position of the first quote or backslash. Eight bytes are compared at once (SWAR), as texts may be long.
fn quote_or_backslash(bytes: &[u8]) -> Option<usize> {
    let (words, rest) = bytes.as_chunks::<8>();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        // XOR zeroes the bytes that equal `byte`. In the result, the lowest set bit marks the first zero byte.
        let equal = |byte: u8| {
            let zero = word ^ (LOW_BITS * u64::from(byte));
            zero.wrapping_sub(LOW_BITS) & !zero & HIGH_BITS
        };
        let found = equal(b'"') | equal(b'\\');
        if found != 0 {
            return Some(at * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    let rest = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
    Some(words.len() * 8 + rest)
}
