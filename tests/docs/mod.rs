//! Checks the numbers, names and links in `docs/` that readers rely on against the code.
//!
//! Each row of `limits.md` ends with a comment that names its constants, in the order in which their values appear in the row:
//! `<!-- VALUE_BYTES domain/json.rs:DEPTH SCOPES/2 -->`. Names without a file refer to `api/limits.rs`.

mod configuration;

use std::{collections::BTreeSet, fs, path::Path};

use regex::{Match, Regex};

/// Internal limits, which no caller can reach. They need not be in `limits.md`.
const INNER: &[&str] = &[
    "APPEND_BYTES",
    "CATCH_UP_BYTES",
    "ENTRY_BYTES",
    "ENTRY_PROPOSALS",
    "INDEX_PROBE",
    "INDEX_RANGES",
    "LAYER_OPERATIONS",
    "MULTIPLEXED_BYTES",
    "PEER_DECODE_BYTES",
    "PIECE_BYTES",
    "SNAPSHOT_CHUNK_BYTES",
    "UPLOAD_CHUNKS",
    "UPLOAD_TTL_MS",
];

fn read(path: &str) -> String {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(path);
    fs::read_to_string(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Evaluates an expression of numbers and constants, as it is written in this file below `src`.
fn value(file: &str, expression: &str) -> u64 {
    let expression = expression.replace("limits::", "limits.rs:").replace(" as usize", "").replace(" as u64", "");
    let mut rest = expression.as_str();
    let value = shifted(file, &mut rest);
    assert!(rest.trim().is_empty(), "{file}: cannot read {rest:?} in {expression:?}");
    value
}

/// Removes an operator from the beginning of the text, if it is there.
fn consume(rest: &mut &str, operator: &str) -> bool {
    match rest.trim_start().strip_prefix(operator) {
        Some(remainder) => {
            *rest = remainder;
            true
        }
        None => false,
    }
}

fn shifted(file: &str, rest: &mut &str) -> u64 {
    let mut value = sum(file, rest);
    while consume(rest, "<<") {
        value <<= sum(file, rest);
    }
    value
}

fn sum(file: &str, rest: &mut &str) -> u64 {
    let mut value = product(file, rest);
    loop {
        if consume(rest, "+") {
            value += product(file, rest);
        } else if consume(rest, "-") {
            value -= product(file, rest);
        } else {
            return value;
        }
    }
}

fn product(file: &str, rest: &mut &str) -> u64 {
    let mut value = atom(file, rest);
    loop {
        if consume(rest, "*") {
            value *= atom(file, rest);
        } else if consume(rest, "/") {
            value /= atom(file, rest);
        } else {
            return value;
        }
    }
}

fn atom(file: &str, rest: &mut &str) -> u64 {
    if consume(rest, "(") {
        let value = shifted(file, rest);
        assert!(consume(rest, ")"), "{file}: a bracket is not closed before {rest:?}");
        return value;
    }
    let text = rest.trim_start();
    let end = text.find(|c: char| !c.is_alphanumeric() && !"_.:".contains(c)).unwrap_or(text.len());
    let word = &text[..end];
    *rest = &text[end..];
    if word.starts_with(|c: char| c.is_ascii_digit()) {
        return word.replace('_', "").parse().unwrap_or_else(|_| panic!("{file}: {word:?} is no number"));
    }
    let (file, name) = word.split_once(':').unwrap_or((file, word));
    let source = read(&format!("src/{}", if file == "limits.rs" { "api/limits.rs" } else { file }));
    let declared = format!("const {name}: ");
    let found = source.split_once(&declared).unwrap_or_else(|| panic!("there is no constant {name} in {file}")).1;
    value(file, found.split_once(" = ").unwrap().1.split_once(';').unwrap().0)
}

/// A number with thousands separators: `10,000`.
fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let comma = |at: usize| if at > 0 && (digits.len() - at).is_multiple_of(3) { "," } else { "" };
    digits.char_indices().map(|(at, digit)| format!("{}{digit}", comma(at))).collect()
}

/// The ways in which a page may write the value of a constant.
fn written(name: &str, value: u64) -> Vec<String> {
    let units: &[(u64, &str)] = match name {
        _ if name.contains("BYTES") => &[(1 << 20, "MiB"), (1 << 10, "KiB"), (1, "bytes")],
        _ if name.contains("_MS") => {
            &[(86_400_000, "days"), (3_600_000, "h"), (60_000, "min"), (1_000, "s"), (1, "ms")]
        }
        _ => return vec![grouped(value)],
    };
    let exact = units.iter().filter(|(unit, _)| value.is_multiple_of(*unit));
    exact.map(|(unit, name)| format!("{} {name}", grouped(value / unit))).collect()
}

/// Finds the first of these values that occurs as a whole word in a text. Returns the text after it.
fn text_after<'a>(text: &'a str, any: &[String]) -> Option<&'a str> {
    let is_part = |c: char| c.is_alphanumeric() || c == ',' || c == '.';
    let matches = any.iter().flat_map(|one| text.match_indices(one.as_str()));
    let alone = matches.filter(|(at, one)| {
        let rest = &text[at + one.len()..];
        let continues = rest.starts_with(char::is_alphanumeric)
            || rest.starts_with([',', '.']) && rest[1..].starts_with(|c: char| c.is_ascii_digit());
        !text[..*at].ends_with(is_part) && !continues
    });
    alone.min_by_key(|(at, _)| *at).map(|(at, one)| &text[at + one.len()..])
}

#[test]
fn documented_limits_match_the_code() {
    let page = read("docs/reference/limits.md");
    let mut named = BTreeSet::new();
    for line in page.lines() {
        let Some((row, names)) = line.split_once(" <!-- ") else { continue };
        let mut rest = row.strip_prefix('|').and_then(|row| row.split_once('|')).expect(line).1;
        for item in names.split_once(" -->").expect(line).0.split(' ') {
            let (file, expression) = item.split_once(':').unwrap_or(("limits.rs", item));
            if file == "limits.rs" {
                named.insert(expression.split('/').next().unwrap().to_owned());
            }
            let any = written(expression, value(file, expression));
            rest = text_after(rest, &any)
                .unwrap_or_else(|| panic!("{item} is {any:?}, which docs/reference/limits.md does not say: {row}"));
        }
    }
    let source = read("src/api/limits.rs");
    let all = source.lines().filter_map(|line| line.strip_prefix("pub const ")?.split(':').next());
    for name in all {
        let is_named = named.contains(name);
        let is_inner = INNER.contains(&name);
        assert!(
            is_named != is_inner,
            "{name} of src/api/limits.rs must stand in docs/reference/limits.md, or be one of INNER here"
        );
    }
}

#[test]
fn every_audited_operation_is_documented() {
    let page = read("docs/guides/audit.md");
    let source = read("src/api/model/security/audit.rs");
    let names =
        |text: &str, mark: char| text.split(mark).skip(1).step_by(2).map(str::to_owned).collect::<BTreeSet<_>>();
    let table = page.split_once("| Operations | Scope |").unwrap().1.split_once("\n\n").unwrap().0;
    let cells: String = table.lines().filter_map(|row| row.strip_prefix('|')?.split('|').next()).collect();
    let list = source.split_once("pub const OPERATIONS").unwrap().1.split_once("];\n").unwrap().0;
    assert_eq!(names(&cells, '`'), names(list, '"'));
}

/// The pages in a folder and below it, as paths from the root.
fn pages(folder: &str) -> Vec<String> {
    let mut found = Vec::new();
    for entry in fs::read_dir(Path::new(env!("CARGO_MANIFEST_DIR")).join(folder)).unwrap().map(Result::unwrap) {
        let path = format!("{folder}/{}", entry.file_name().display());
        if entry.path().is_dir() {
            found.extend(pages(&path));
        } else if path.ends_with(".md") {
            found.push(path);
        }
    }
    found
}

/// The anchor that a Git hosting site generates for a heading.
fn anchor(heading: &str) -> String {
    let words = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    words.chars().filter(|c| c.is_alphanumeric() || "-_".contains(*c)).collect()
}

#[test]
fn links_and_paths_resolve() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let link = Regex::new(r"\]\(([^)#:\s]*)(?:#([^)\s]+))?\)").unwrap();
    let quoted_path = Regex::new(r"`((?:src|tests|scripts|docs|benches|packaging)/[\w./-]+)[` ]").unwrap();
    let source_file = Regex::new(r"`(\w+/[\w/]+\.rs)`").unwrap();
    let mut broken = Vec::new();
    let top = ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "SECURITY.md"].map(str::to_owned);
    for page in pages("docs").into_iter().chain(top) {
        let text = read(&page);
        for found in link.captures_iter(&text) {
            let target =
                if found[1].is_empty() { root.join(&page) } else { root.join(&page).with_file_name(&found[1]) };
            let has_heading = |name: Match| {
                let target = fs::read_to_string(&target).unwrap();
                target.lines().any(|line| line.starts_with('#') && anchor(line) == name.as_str())
            };
            if !target.exists() || !found.get(2).is_none_or(has_heading) {
                broken.push(format!("{page}: {}", &found[0]));
            }
        }
        for found in quoted_path.captures_iter(&text).chain(source_file.captures_iter(&text)) {
            if !root.join(&found[1]).exists() && !root.join("src").join(&found[1]).exists() {
                broken.push(format!("{page}: {}", &found[1]));
            }
        }
    }
    assert!(broken.is_empty(), "these lead nowhere:\n{}", broken.join("\n"));
}

#[test]
fn every_page_of_the_four_groups_is_in_the_index() {
    let index = read("docs/README.md");
    for page in pages("docs").iter().filter(|page| page.matches('/').count() == 2) {
        assert!(index.contains(&format!("({})", &page["docs/".len()..])), "docs/README.md does not link to {page}");
    }
}
