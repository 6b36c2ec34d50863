//! The names of columns as paths into a document: `address.city`, and `items[0].price` as Compass writes lists.
//!
//! Brackets make a list only if the header has all its indexes from 0 on. So the footnote in `Population[1]` is part of the name, and
//! a backslash before `[0]` is enough to keep any name as it is.

use std::collections::{HashMap, HashSet};

const FIRST_INDEX: &str = "[0]";
const ESCAPED_FIRST_INDEX: &str = "\\[0]";

/// A part of a path.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Step {
    Name(String),
    Index(usize),
}

/// The path of each column. Errors: the name of a column whose path has more than `max_depth` steps.
pub(super) fn parse_all<'c>(columns: &[&'c String], max_depth: usize) -> Result<Vec<Vec<Step>>, &'c String> {
    let mut paths = Vec::new();
    for column in columns {
        let path: Vec<Step> = split_path(column).iter().flat_map(|name| steps(name)).take(max_depth + 1).collect();
        if path.len() > max_depth {
            return Err(column);
        }
        paths.push(path);
    }
    let mut lists: HashMap<&[Step], HashSet<usize>> = HashMap::new();
    for Element { list, index } in paths.iter().flat_map(|path| elements(path)) {
        lists.entry(list).or_default().insert(index);
    }
    lists.retain(|_, indexes| indexes.iter().all(|index| *index < indexes.len()));
    let resolve =
        |(path, column): (&Vec<Step>, &&String)| match elements(path).all(|element| lists.contains_key(element.list)) {
            true => path.clone(),
            false => split_path(column).iter().map(|name| unescaped(name)).collect(),
        };
    Ok(paths.iter().zip(columns).map(resolve).collect())
}

/// The path without its list indexes, as in `items[].price`; `None` if it has none.
pub(super) fn element_name(path: &[Step]) -> Option<String> {
    elements(path).next()?;
    let part = |step: &Step| match step {
        Step::Name(name) => format!(".{name}"),
        Step::Index(_) => "[]".into(),
    };
    path.iter().map(part).collect::<String>().strip_prefix('.').map(String::from)
}

struct Element<'p> {
    list: &'p [Step],
    index: usize,
}

/// The elements of lists that a path leads through.
fn elements(path: &[Step]) -> impl Iterator<Item = Element<'_>> {
    path.iter().enumerate().filter_map(|(depth, step)| match step {
        Step::Index(index) => Some(Element { list: path.get(..depth)?, index: *index }),
        Step::Name(_) => None,
    })
}

/// Splits a path segment such as `items[0][1]` into its name and its trailing indexes.
fn steps(mut name: &str) -> Vec<Step> {
    let mut steps = Vec::new();
    while let Some((list, digits)) = name.strip_suffix(']').and_then(|rest| rest.rsplit_once('['))
        && let Some(index) = digits.parse().ok().filter(|index: &usize| index.to_string() == digits)
        && is_path_part(list)
        && !list.ends_with('\\')
    {
        steps.push(Step::Index(index));
        name = list;
    }
    steps.push(unescaped(name));
    steps.reverse();
    steps
}

fn unescaped(name: &str) -> Step {
    Step::Name(name.replace(ESCAPED_FIRST_INDEX, FIRST_INDEX))
}

/// Whether a name may be next to a dot in a path. This keeps `No.` and `excl. VAT` from being split at their dots.
pub(super) fn is_path_part(name: &str) -> bool {
    !name.is_empty() && name.trim_matches(' ') == name
}

/// The name of the column for a field.
pub(super) fn join_path(path: &[String]) -> String {
    let path: Vec<String> = path.iter().map(|name| name.replace(FIRST_INDEX, ESCAPED_FIRST_INDEX)).collect();
    match path.as_slice() {
        [name] if split_path(name) == path => name.clone(),
        _ => path.iter().map(|name| name.replace('\\', "\\\\").replace('.', "\\.")).collect::<Vec<_>>().join("."),
    }
}

fn split_path(column: &str) -> Vec<String> {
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
