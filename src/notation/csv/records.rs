//! Splits a text into records and cells, by RFC 4180 with any kind of line end.
//!
//! The crate `csv` accepts a quote that is never closed, which swallows the rest of a file, and does not report which
//! cells were quoted. Here an unclosed quote is an error, and spaces around a cell are dropped unless they are within
//! its quotes.

use std::borrow::Cow;

use super::options::Limits;

/// A position in a text.
#[derive(Clone, Copy)]
pub(super) struct Position {
    byte: usize,
    pub(super) line: u64,
}

impl Position {
    pub(super) const START: Self = Self { byte: 0, line: 1 };
}

pub(super) struct Record<'t> {
    /// The line in which it begins.
    pub(super) line: u64,
    pub(super) cells: Vec<Cow<'t, str>>,
    /// Where the next one begins.
    pub(super) end: Position,
}

impl Record<'_> {
    /// The cells that are not empty.
    pub(super) fn filled(&self) -> impl Iterator<Item = &str> {
        self.cells.iter().map(AsRef::as_ref).filter(|cell: &&str| !cell.is_empty())
    }
}

/// The records of a text, without the empty ones. Iteration ends after an error.
pub(super) struct Records<'t> {
    text: &'t str,
    rest: &'t str,
    line: u64,
    separator: char,
    limits: Limits,
}

impl<'t> Records<'t> {
    pub(super) fn new(text: &'t str, separator: char, from: Position, limits: Limits) -> Self {
        Self { text, rest: text.get(from.byte..).unwrap_or_default(), line: from.line, separator, limits }
    }

    fn record(&mut self) -> Result<Record<'t>, String> {
        let line = self.line;
        let bytes_before = self.rest.len();
        let Limits { columns, row_bytes, .. } = self.limits;
        let mut cells = vec![self.cell()?];
        while let Some(rest) = self.rest.strip_prefix(self.separator) {
            if cells.len() == columns {
                return Err(format!("line {line} has more than {columns} cells: import the file with the CLI"));
            }
            self.rest = rest;
            cells.push(self.cell()?);
        }
        if bytes_before - self.rest.len() > row_bytes {
            return Err(format!("line {line} is longer than {} KiB, too long for a document", row_bytes >> 10));
        }
        self.rest = self.rest.strip_prefix("\r\n").or(self.rest.get(1..)).unwrap_or_default();
        self.line += 1;
        Ok(Record { line, cells, end: Position { byte: self.text.len() - self.rest.len(), line: self.line } })
    }

    fn cell(&mut self) -> Result<Cow<'t, str>, String> {
        let Some(quoted) = self.rest.trim_start_matches(' ').strip_prefix('"') else {
            return Ok(self.unquoted().into());
        };
        let line = self.line;
        let end = closing_quote(quoted).ok_or_else(|| format!("line {line}: a quote is never closed"))?;
        let (content, rest) = quoted.split_at(end);
        self.rest = rest.get(1..).unwrap_or_default();
        self.line += (content.matches(['\r', '\n']).count() - content.matches("\r\n").count()) as u64;
        if !self.unquoted().is_empty() {
            return Err(format!("line {line}: text follows a closing quote; within quotes, write a quote twice"));
        }
        Ok(if content.contains('"') { content.replace("\"\"", "\"").into() } else { content.into() })
    }

    fn unquoted(&mut self) -> &'t str {
        let (cell, rest) = self.rest.split_at(self.rest.find([self.separator, '\r', '\n']).unwrap_or(self.rest.len()));
        self.rest = rest;
        cell.trim_matches([' ', '\t'])
    }
}

fn closing_quote(text: &str) -> Option<usize> {
    let mut quotes = text.match_indices('"').map(|(at, _)| at);
    loop {
        let at = quotes.next()?;
        if text.as_bytes().get(at + 1) != Some(&b'"') {
            return Some(at);
        }
        quotes.next();
    }
}

impl<'t> Iterator for Records<'t> {
    type Item = Result<Record<'t>, String>;

    fn next(&mut self) -> Option<Self::Item> {
        while !self.rest.is_empty() {
            match self.record() {
                Ok(record) if record.filled().next().is_none() => {}
                result => return Some(result.inspect_err(|_| self.rest = "")),
            }
        }
        None
    }
}
