//! Escapes and unescapes text cells, so that they are not read as numbers, formulas or other values.
//!
//! An apostrophe, the *mark*, is prefixed to text that a spreadsheet or our reader would misinterpret. The reader
//! removes it only where the writer would have put it, so `'t Hooft` keeps its apostrophe.

use std::borrow::Cow;

use regex::Regex;

use super::{dates, numbers};
use crate::{
    mongosh,
    syntax::{is_json, pattern},
};

/// The JSON of a cell that is a boolean, a list or an object. It is borrowed unless the cell is in Python's notation.
pub(super) fn literal(text: &str) -> Option<Cow<'_, str>> {
    if !text.starts_with(['[', '{']) {
        return ["true", "false"].into_iter().find(|word| text.eq_ignore_ascii_case(word)).map(Cow::Borrowed);
    }
    if is_json(text) { Some(text.into()) } else { mongosh::python_to_json(text).map(Cow::Owned) }
}

/// The digits of an ID as mongoexport writes it: `ObjectId(60f6…)`.
pub(super) fn object_id(text: &str) -> Option<String> {
    let digits = text.strip_prefix("ObjectId(")?.strip_suffix(')')?.trim_matches(['"', '\'']);
    (digits.len() == 24 && digits.bytes().all(|byte| byte.is_ascii_hexdigit())).then(|| digits.to_lowercase())
}

fn needs_mark(text: &str) -> bool {
    let text = text.trim_start_matches('\'').trim();
    matches!(text, "" | "null")
        || pattern!(r#"^[\s"]*[-=+@－＝＋＠]"#).is_match(text)
        || numbers::looks_numeric(text)
        || literal(text).is_some()
        || object_id(text).is_some()
}

pub(super) fn mark(text: Cow<'_, str>) -> Cow<'_, str> {
    // `31.01.2026` has only digits and dots, but nothing reads it as a number.
    if needs_mark(&text) && !dates::looks_local(&text) { format!("'{text}").into() } else { text }
}

pub(super) fn unmark(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|text| needs_mark(text)).unwrap_or(cell)
}

/// Marks formulas within a cell. A spreadsheet that expects semicolons starts a new cell after each semicolon and line break.
pub(super) fn mark_inside(cell: &str) -> Cow<'_, str> {
    replace_all(pattern!(r#"([;\r\n])('*[ \t"]*[-=+@－＝＋＠])"#), cell, "$1'$2")
}

pub(super) fn unmark_inside(cell: &str) -> Cow<'_, str> {
    replace_all(pattern!(r#"([;\r\n])'('*[ \t"]*[-=+@－＝＋＠])"#), cell, "$1$2")
}

/// Few cells match, and a search with groups costs much more than one without.
fn replace_all<'c>(pattern: &Regex, cell: &'c str, replacement: &str) -> Cow<'c, str> {
    if pattern.is_match(cell) { pattern.replace_all(cell, replacement) } else { cell.into() }
}
