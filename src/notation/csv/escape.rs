//! The marks that keep text text, each with its inverse.
//!
//! An apostrophe goes before a text that a spreadsheet or our reader would take for something else. The reader removes it only
//! where the writer would have put it, so `'t Hooft` keeps its own.

use std::borrow::Cow;

use super::numbers;
use crate::syntax::{is_json, pattern};

/// The JSON of a cell that is a boolean, a list or an object.
pub(super) fn literal(text: &str) -> Option<&str> {
    let boolean = ["true", "false"].into_iter().find(|word| text.eq_ignore_ascii_case(word));
    boolean.or_else(|| (text.starts_with(['[', '{']) && is_json(text)).then_some(text))
}

fn needs_mark(text: &str) -> bool {
    let text = text.trim_start_matches('\'').trim();
    matches!(text, "" | "null")
        || pattern!(r#"^[\s"]*[-=+@－＝＋＠]"#).is_match(text)
        || numbers::looks_numeric(text)
        || literal(text).is_some()
}

pub(super) fn mark(text: &str) -> String {
    if needs_mark(text) { format!("'{text}") } else { text.into() }
}

pub(super) fn unmark(cell: &str) -> &str {
    cell.strip_prefix('\'').filter(|text| needs_mark(text)).unwrap_or(cell)
}

/// Marks formulas within a cell. A spreadsheet that expects semicolons starts a cell after each, and after each line break.
pub(super) fn mark_inside(cell: &str) -> Cow<'_, str> {
    pattern!(r#"([;\r\n])('*[ \t"]*[-=+@－＝＋＠])"#).replace_all(cell, "$1'$2")
}

pub(super) fn unmark_inside(cell: &str) -> Cow<'_, str> {
    pattern!(r#"([;\r\n])'('*[ \t"]*[-=+@－＝＋＠])"#).replace_all(cell, "$1$2")
}

/// Whether a name may be next to a dot in a path. So the dots in `No.` and `excl. VAT` make no path.
pub(super) fn is_path_part(name: &str) -> bool {
    !name.is_empty() && name.trim_matches(' ') == name
}

/// The name of the column for a field.
pub(super) fn join_path(path: &[String]) -> String {
    match path {
        [name] if split_path(name) == path => name.clone(),
        _ => path.iter().map(|name| name.replace('\\', "\\\\").replace('.', "\\.")).collect::<Vec<_>>().join("."),
    }
}

pub(super) fn split_path(column: &str) -> Vec<String> {
    let mut path = Vec::new();
    let mut name = String::new();
    let mut chars = column.chars().peekable();
    while let Some(char) = chars.next() {
        match char {
            '\\' => name.push(chars.next_if(|next| matches!(next, '.' | '\\')).unwrap_or(char)),
            '.' => path.push(std::mem::take(&mut name)),
            _ => name.push(char),
        }
    }
    path.push(name);
    if path.iter().all(|name| is_path_part(name)) { path } else { vec![path.join(".")] }
}
