//! Checks that nothing is released by accident: each export names one item, a program pins its path, and a new type either can
//! grow or has its shape pinned.
//!
//! The check reads the sources as rustfmt lays them out. It finds a definition by its name, in the crate that the export names.

#![allow(clippy::unwrap_used, reason = "a test")]

use std::{collections::BTreeSet, fs, path::Path};

const RELEASED: [&str; 3] =
    [include_str!("221b1da_paths.rs"), include_str!("a2701bd_paths.rs"), include_str!("more_paths.rs")];
const ADDED: &str = include_str!("added.rs");

/// One name of a `pub use`.
struct Export {
    /// For example `meshstore::client::AuditEntry`.
    path: String,
    /// For example `meshstore_api::model::audit::Entry`.
    source: String,
}

#[test]
fn nothing_is_released_by_accident() {
    let src = Path::new(env!("CARGO_MANIFEST_DIR")).join("src");
    let mut all = exports("meshstore", &fs::read_to_string(src.join("lib.rs")).unwrap());
    for entry in fs::read_dir(src.join("exports")).unwrap() {
        let file = entry.unwrap().path();
        let module = format!("meshstore::{}", file.file_stem().unwrap().display());
        all.extend(exports(&module, &fs::read_to_string(file).unwrap()));
    }
    assert!(all.len() > 2_000, "found only {} exports", all.len());
    let broken = broken_rules(&all, ADDED, |folder| code_below(&src.join(folder)));
    assert!(broken.is_empty(), "\n{}\nSee \"Released names\" in ARCHITECTURE.md.", broken.join("\n"));
}

/// `code_of` returns the sources in a folder of `src`.
fn broken_rules(exports: &[Export], added: &str, code_of: impl Fn(&str) -> String) -> Vec<String> {
    let released: BTreeSet<_> = RELEASED.into_iter().flat_map(pinned_paths).collect();
    let modules: BTreeSet<_> = released.iter().filter_map(|path| Some(path.rsplit_once("::")?.0)).collect();
    let broken_rule = |Export { path, source }: &Export| {
        if source.contains(['*', '{', '}']) {
            return Some("list the items by name, without globs or nested braces".to_owned());
        }
        let is_released = released.contains(path.as_str());
        if !is_released && !pinned_paths(added).any(|pinned| pinned == path) {
            return Some(format!("append `use {path} as _;` to tests/released/rust/added.rs"));
        }
        let origin = source.split("::").next().unwrap();
        let is_shape = |line: &str| line.strip_prefix(&format!("const _: fn(&{path}")).is_some_and(ends_name);
        if origin == "crate" || (is_released && !modules.contains(path.as_str())) || added.lines().any(is_shape) {
            return None;
        }
        let code = origin.strip_prefix("meshstore_").map(&code_of).unwrap_or_default();
        check_definitions(&code, source.rsplit("::").next().unwrap()).err().map(str::to_owned)
    };
    exports.iter().filter_map(|export| Some(format!("{}: {}", export.path, broken_rule(export)?))).collect()
}

/// Checks that the code defines a public item of this name, and that each such item can grow.
fn check_definitions(code: &str, name: &str) -> Result<(), &'static str> {
    let mut result = Err("export a single item from the crate that defines it, or pin its shape in added.rs");
    for kind in ["struct", "enum", "trait", "const", "static", "fn", "async fn", "const fn"] {
        for (at, head) in code.match_indices(&format!("\npub {kind} {name}")) {
            let rest = &code[at + head.len()..];
            if !ends_name(rest) {
                continue;
            }
            let attributes = code[..at].rsplit("\n\n").next().unwrap();
            let is_non_exhaustive = attributes.lines().any(|line| line == "#[non_exhaustive]");
            let is_exhaustive = kind == "enum" || (kind == "struct" && !has_private_field(rest));
            if is_exhaustive && !is_non_exhaustive {
                return Err("make it #[non_exhaustive], give it a private field, or pin its shape in added.rs");
            }
            result = Ok(());
        }
    }
    result
}

/// `rest` follows the name of a struct. Of a tuple struct, only the first field counts.
fn has_private_field(rest: &str) -> bool {
    let head = rest.lines().next().unwrap();
    if !head.ends_with('{') {
        return head.ends_with(");") && !head.contains("(pub ");
    }
    let body = rest.lines().skip(1).take_while(|line| *line != "}");
    body.filter_map(|line| line.strip_prefix("    "))
        .any(|field| field.starts_with(is_in_name) && !field.starts_with("pub "))
}

fn is_in_name(letter: char) -> bool {
    letter.is_alphanumeric() || letter == '_'
}

fn ends_name(rest: &str) -> bool {
    !rest.starts_with(is_in_name)
}

fn pinned_paths(program: &str) -> impl Iterator<Item = &str> {
    program.lines().filter_map(|line| line.strip_prefix("use ")?.strip_suffix(" as _;"))
}

fn exports(module: &str, text: &str) -> Vec<Export> {
    let mut found = Vec::new();
    let mut modules = vec![module];
    let mut lines = text.lines();
    while let Some(line) = lines.next() {
        let code = line.trim_start();
        if !code.starts_with("pub ") {
            continue;
        }
        modules.truncate(1 + (line.len() - code.len()) / 4);
        if let Some(rest) = code.strip_prefix("pub mod ") {
            modules.extend(rest.strip_suffix(" {"));
            continue;
        }
        assert!(code.starts_with("pub use "), "{module} may only export items of other crates: {code}");
        let mut tree = code.trim_start_matches("pub use ").to_owned();
        while !tree.contains(';') {
            tree.push_str(lines.next().unwrap());
        }
        let tree = tree.split(';').next().unwrap().trim_end_matches('}');
        let (prefix, names) = tree.split_once('{').unwrap_or(("", tree));
        for item in names.split(',').map(str::trim).filter(|item| !item.is_empty()) {
            let (name, alias) = item.split_once(" as ").unwrap_or((item, item.rsplit("::").next().unwrap()));
            found.push(Export { path: format!("{}::{alias}", modules.join("::")), source: format!("{prefix}{name}") });
        }
    }
    found
}

fn code_below(path: &Path) -> String {
    if path.is_dir() {
        fs::read_dir(path).unwrap().map(|entry| code_below(&entry.unwrap().path())).collect()
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        fs::read_to_string(path).unwrap()
    } else {
        String::new()
    }
}

#[test]
fn each_rule_is_enforced() {
    const PATH: &str = "use meshstore::model::New as _;";
    let verdict = |name: &str, added: &str, definition: &str| {
        let exports = exports("meshstore::model", &format!("pub use meshstore_api::model::{name};"));
        broken_rules(&exports, added, |_| format!("\n{definition}\n")).concat()
    };
    assert!(verdict("*", "", "").contains("globs"));
    assert!(verdict("watch", "", "pub mod watch;").contains("single item"));
    assert!(verdict("New", "", "pub struct New(u8);").contains("append"));
    assert!(verdict("New", PATH, "pub struct Newer(u8);").contains("single item"));
    for exhaustive in
        ["pub enum New {}", "pub struct New;", "pub struct New(pub u8);", "pub struct New {\n    pub a: u8,\n}"]
    {
        assert!(verdict("New", PATH, exhaustive).contains("non_exhaustive"), "{exhaustive}");
        assert_eq!(verdict("New", PATH, &format!("#[non_exhaustive]\n{exhaustive}")), "");
        assert_eq!(verdict("New", &format!("{PATH}\nconst _: fn(&meshstore::model::New) = "), exhaustive), "");
    }
    for private in ["pub struct New(u8);", "pub struct New {\n    pub a: u8,\n    pub(crate) b: u8,\n}"] {
        assert_eq!(verdict("New", PATH, private), "");
    }
}
