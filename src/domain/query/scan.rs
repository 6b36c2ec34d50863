//! Finds the part of a JSON text at a path, and only skips what lies beside it.
//!
//! To skip a value, its strings and brackets are enough: the text was checked when it was stored. This takes a fraction of the time
//! of a parser, which looks at every number and every escape.

use super::value::{Segment, octets};

const ONES: u64 = u64::from_ne_bytes([1; 8]);
const HIGH: u64 = u64::from_ne_bytes([0x80; 8]);

/// A JSON text. All functions take and return positions in it; `None`: the text is not JSON.
#[derive(Clone, Copy)]
pub(super) struct Scan<'a>(pub(super) &'a str);

/// The begin and the end of a part.
type Part = (usize, usize);

impl<'a> Scan<'a> {
    /// The part at a path. The text is read once, however long the path is.
    pub(super) fn find(self, path: &[Segment]) -> Option<&'a str> {
        let (found, _) = self.within(self.past_space(0), path)?;
        found.and_then(|(begin, end)| self.0.get(begin..end))
    }

    fn byte(self, at: usize) -> Option<u8> {
        self.0.as_bytes().get(at).copied()
    }

    /// The part at a path in the value that begins at `begin`, and the end of that value.
    fn within(self, begin: usize, path: &[Segment]) -> Option<(Option<Part>, usize)> {
        let Some((first, rest)) = path.split_first() else {
            let end = self.end(begin)?;
            return Some((Some((begin, end)), end));
        };
        match self.byte(begin)? {
            b'{' => self.member(begin, first, rest),
            b'[' => self.element(begin, first, rest),
            _ => {
                let end = self.end(begin)?;
                // Index entries are stored for a text as a whole: it has no fields if the path meets a number or a string that
                // Rust cannot represent.
                serde_json::from_str::<serde_json::Value>(self.0.get(begin..end)?).ok()?;
                Some((None, end))
            }
        }
    }

    fn member(self, begin: usize, first: &Segment, rest: &[Segment]) -> Option<(Option<Part>, usize)> {
        let mut at = self.past_space(begin + 1);
        let mut found = None;
        if self.byte(at)? == b'}' {
            return Some((None, at + 1));
        }
        loop {
            let name = at;
            let (closed, escaped) = self.closing(name)?;
            let is_wanted = match escaped {
                false => self.0.as_bytes().get(name + 1..closed)? == first.name().as_bytes(),
                true => octets(self.0.get(name..=closed)?)? == first.name().as_bytes(),
            };
            at = self.past_space(closed + 1);
            if self.byte(at)? != b':' {
                return None;
            }
            at = self.past_space(at + 1);
            if is_wanted {
                // If the member occurs several times, the last one counts.
                (found, at) = self.within(at, rest)?;
            } else {
                at = self.end(at)?;
            }
            at = self.past_space(at);
            match self.byte(at)? {
                b',' => at = self.past_space(at + 1),
                b'}' => return Some((found, at + 1)),
                _ => return None,
            }
        }
    }

    fn element(self, begin: usize, first: &Segment, rest: &[Segment]) -> Option<(Option<Part>, usize)> {
        let mut at = self.past_space(begin + 1);
        let mut found = None;
        let mut number = 0;
        if self.byte(at)? == b']' {
            return Some((None, at + 1));
        }
        loop {
            if first.element() == Some(number) {
                (found, at) = self.within(at, rest)?;
            } else {
                at = self.end(at)?;
            }
            number += 1;
            at = self.past_space(at);
            match self.byte(at)? {
                b',' => at = self.past_space(at + 1),
                b']' => return Some((found, at + 1)),
                _ => return None,
            }
        }
    }

    fn past_space(self, mut at: usize) -> usize {
        while matches!(self.byte(at), Some(b' ' | b'\n' | b'\r' | b'\t')) {
            at += 1;
        }
        at
    }

    /// The end of the value that begins at `at`.
    fn end(self, mut at: usize) -> Option<usize> {
        let begin = at;
        match self.byte(at)? {
            b'"' => return self.closing(at).map(|(closed, _)| closed + 1),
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
                b'"' => at = self.closing(at)?.0,
                b'{' | b'[' => depth += 1,
                b'}' | b']' if depth == 1 => return Some(at + 1),
                b'}' | b']' => depth -= 1,
                _ => {}
            }
            at += 1;
        }
    }

    /// The closing quote of the string that begins at `at`, and whether it has escapes.
    fn closing(self, at: usize) -> Option<(usize, bool)> {
        if self.byte(at)? != b'"' {
            return None;
        }
        let mut at = at + 1;
        let mut escaped = false;
        loop {
            at += quote_or_backslash(self.0.as_bytes().get(at..)?)?;
            if self.byte(at)? == b'"' {
                return Some((at, escaped));
            }
            escaped = true;
            at += 2;
        }
    }
}

/// The position of the first quote or backslash. Eight bytes are compared at once, as texts may be long.
fn quote_or_backslash(bytes: &[u8]) -> Option<usize> {
    let (words, rest) = bytes.as_chunks::<8>();
    for (at, word) in words.iter().enumerate() {
        let word = u64::from_le_bytes(*word);
        // The lowest high bit that is set marks the first byte that is 0, here one that equals `byte`.
        let equal = |byte: u8| {
            let zero = word ^ (ONES * u64::from(byte));
            zero.wrapping_sub(ONES) & !zero & HIGH
        };
        let found = equal(b'"') | equal(b'\\');
        if found != 0 {
            return Some(at * 8 + found.trailing_zeros() as usize / 8);
        }
    }
    let rest = rest.iter().position(|byte| matches!(byte, b'"' | b'\\'))?;
    Some(words.len() * 8 + rest)
}
