//! Checks the names, defaults and ranges in `configuration.md` against the parser of `cluster.toml`.

use std::collections::BTreeSet;

use meshstore_platform::config::{Config, Flags, Invalid};

use super::read;

/// Every table, with only the settings that it needs.
const MINIMAL: &str = r#"
[cluster]
name = "test"
[[node]]
id = 1
client = "127.0.0.1:1"
peer = "127.0.0.1:2"
http = "127.0.0.1:3"
data_dir = "data"
[storage]
[raft]
[limits]
[tls]
cert = "node.crt"
key = "node.key"
[auth]
[[auth.spiffe]]
trust_domain = "example"
bundle = "bundle.pem"
[[auth.spiffe.rules]]
id = "spiffe://example/billing"
principal = "service/billing"
[[auth.jwt]]
issuer = "https://login.example"
audience = "console"
[[auth.jwt.rules]]
value = "{name}"
principal = "person/{name}"
[audit]
[console]
[console.oidc]
issuer = "https://login.example"
client_id = "console"
[cors]
[etcd]
"#;

/// A table of the file, as the page describes it.
struct Table {
    header: String,
    rows: Vec<Row>,
}

struct Row {
    setting: String,
    /// The default value in TOML; `None` if the page describes it in words.
    default: Option<String>,
    /// Such as `1 to 1024`.
    range: Option<String>,
}

impl Table {
    fn name(&self) -> &str {
        self.header.trim_matches(['[', ']'])
    }

    /// Parses a file that has one more line in this table.
    fn parse_with(&self, line: &str) -> Result<Config, Invalid> {
        // With their defaults, these two tables exclude each other.
        let last = if self.name() == "backup" { "[backup]\nplace = 'b'" } else { "[encryption]\nkey_file = 'k'" };
        let text = format!("{MINIMAL}{last}");
        assert!(text.contains(&self.header), "add {} to MINIMAL", self.header);
        parse(&text.replace(&self.header, &format!("{}\n{line}", self.header)))
    }
}

fn parse(text: &str) -> Result<Config, Invalid> {
    Config::parse(text, "cluster.toml".as_ref(), &Flags::default())
}

fn documented() -> Vec<Table> {
    let row = |line: &str| {
        let cells: Vec<&str> = line.trim_matches('|').split('|').map(str::trim).collect();
        Row {
            setting: cells[0].replace('`', ""),
            default: cells[1].starts_with('`').then(|| cells[1].replace('`', "")),
            range: (cells.len() == 4 && !cells[2].is_empty()).then(|| cells[2].replace(',', "")),
        }
    };
    let table = |section: &str| Table {
        header: section.split_once('`').unwrap().0.to_owned(),
        rows: section.lines().filter(|line| line.starts_with("| `")).map(row).collect(),
    };
    read("docs/reference/configuration.md").split("\n## `").skip(1).map(table).collect()
}

/// The valid names that the error for an unknown setting suggests.
fn expected_names(error: &Invalid) -> impl Iterator<Item = &str> {
    error.rule().split_once("expected").unwrap().1.split('`').skip(1).step_by(2)
}

#[test]
fn the_page_lists_exactly_the_settings_that_the_parser_knows() {
    let mut known: BTreeSet<String> = expected_names(&parse("unknown = 1").unwrap_err()).map(Into::into).collect();
    let mut listed = BTreeSet::new();
    for table in documented() {
        let path = |setting: &str| format!("{}.{setting}", table.name());
        known.extend(expected_names(&table.parse_with("unknown = 1").unwrap_err()).map(path));
        listed.insert(table.name().to_owned());
        listed.extend(table.rows.iter().map(|row| path(&row.setting)));
    }
    let differences: Vec<_> = known.symmetric_difference(&listed).collect();
    assert!(differences.is_empty(), "only in the parser, or only on the page: {differences:?}");
}

#[test]
fn the_page_has_the_defaults_and_ranges_of_the_parser() {
    for table in documented() {
        let defaults = table.parse_with("").unwrap();
        for Row { setting, default, range } in &table.rows {
            if let Some(default) = default {
                let line = format!("{setting} = {default}");
                assert!(table.parse_with(&line).unwrap() == defaults, "{} {line} is not the default", table.header);
            }
            if let Some(range) = range {
                let error = table.parse_with(&format!("{setting} = {}", i64::MAX)).unwrap_err();
                assert!(error.rule().contains(&format!("from {range} ")), "the page says {range}, but {error}");
            }
        }
    }
}
