//! Recognises a file that was passed to the wrong command: an empty file, a file for another meshstore command, or a
//! file in the format of a related tool.
//!
//! Parsers use this only after they have refused a file, so a wrong guess never rejects a valid one. A file is
//! recognised by its syntax and its top-level members, so its beginning is enough.

use std::{collections::BTreeMap, fmt};

use serde::{
    Deserializer,
    de::{MapAccess, Visitor},
};
use serde_json::value::RawValue;

use crate::Error;

/// The kinds of files that meshstore reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileKind {
    /// `cluster.toml`.
    Configuration,
    /// A data contract.
    Contract,
    /// Documents for a collection.
    Documents,
    /// The manifest of a service.
    Manifest,
    /// The description of a mesh.
    Mesh,
    /// A migration.
    Migration,
    /// The schema of a collection.
    Schema,
    /// Conditions and changes.
    Transaction,
    /// Values for a namespace.
    Values,
}

impl FileKind {
    /// Returns an error message if the text is evidently not a file of this kind: what it is instead, and what to do. The caller
    /// prepends the file name.
    pub fn mistaken(self, text: &str) -> Option<String> {
        let Some(first) = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#')) else {
            return Some("is empty, or has only comments".into());
        };
        if first.starts_with("```") {
            return Some("begins with ```, as code in Markdown does: remove its first and last line".into());
        }
        let syntax = Syntax::of(first)?;
        let top = TopLevel::of(text, syntax);
        let expected = self.name();
        match (top.foreign(), top.meshstore_kind()) {
            (Some(ForeignFormat { name, advice }), _) => Some(format!("looks like {name}, not {expected}; {advice}")),
            (None, Some(kind)) if kind != self => {
                Some(format!("looks like {}, not {expected}; {} reads it", kind.name(), kind.reader()))
            }
            _ if self.syntaxes().contains(&syntax) => None,
            _ => {
                let syntaxes: Vec<&str> = self.syntaxes().iter().map(|syntax| syntax.name()).collect();
                Some(format!("looks like {}, but {expected} must be {}", syntax.name(), syntaxes.join(" or ")))
            }
        }
    }

    /// The error for a text that was refused with `error`: `InvalidArgument` naming `field` if the text is
    /// [mistaken](Self::mistaken), otherwise `error` itself.
    pub fn refused(self, field: &str, text: &str, error: Error) -> Error {
        self.mistaken(text).map_or(error, |rule| Error::invalid(field, "", rule))
    }

    fn name(self) -> &'static str {
        match self {
            Self::Configuration => "the configuration of a cluster",
            Self::Contract => "an ODCS contract",
            Self::Documents => "a file of documents",
            Self::Manifest => "the manifest of a service",
            Self::Mesh => "a mesh file",
            Self::Migration => "a migration",
            Self::Schema => "the schema of a collection",
            Self::Transaction => "a transaction",
            Self::Values => "a file of keys and values",
        }
    }

    fn reader(self) -> &'static str {
        match self {
            Self::Configuration => "`meshstore serve --config`",
            Self::Contract => "`meshstore registry push`",
            Self::Documents => "`meshstore doc insert`",
            Self::Manifest => "`meshstore broker apply`",
            Self::Mesh => "`meshstore mesh apply`",
            Self::Migration => "`meshstore data migrate`",
            Self::Schema => "`meshstore broker declare --schema`",
            Self::Transaction => "`meshstore txn`",
            Self::Values => "`meshstore kv import`",
        }
    }

    fn syntaxes(self) -> &'static [Syntax] {
        match self {
            Self::Configuration => &[Syntax::Toml],
            Self::Documents | Self::Values => &[Syntax::Json],
            _ => &[Syntax::Yaml, Syntax::Json],
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Syntax {
    Json,
    Toml,
    Yaml,
}

impl Syntax {
    /// The syntax of a file with this first line.
    fn of(line: &str) -> Option<Self> {
        let is_name = |text: &str| {
            text.starts_with(char::is_alphabetic)
                && text.chars().all(|char| char.is_alphanumeric() || "_-.".contains(char))
        };
        let begins_with_name =
            |separator: char| line.split_once(separator).is_some_and(|(name, _)| is_name(name.trim_end()));
        let bracketed = line.trim_start_matches('[').split(']').next().unwrap_or_default().trim();
        match line.chars().next()? {
            '[' if is_name(bracketed) && !["true", "false", "null", "NaN"].contains(&bracketed) => Some(Self::Toml),
            '[' | '{' => Some(Self::Json),
            _ if begins_with_name('=') => Some(Self::Toml),
            _ if begins_with_name(':') || line.starts_with("---") || line.starts_with("- ") => Some(Self::Yaml),
            _ => None,
        }
    }

    fn name(self) -> &'static str {
        match self {
            Self::Json => "JSON",
            Self::Toml => "TOML",
            Self::Yaml => "YAML",
        }
    }
}

/// A file format of another tool, and advice on what to do with such a file.
struct ForeignFormat {
    name: &'static str,
    advice: &'static str,
}

/// The top-level members of a file, or of the first object in its array, with the text of their values.
#[derive(Default)]
struct TopLevel<'t>(BTreeMap<&'t str, &'t str>);

impl<'t> TopLevel<'t> {
    fn of(text: &'t str, syntax: Syntax) -> Self {
        let mut top = Self::default();
        match syntax {
            Syntax::Json => {
                let object = text.trim_start().trim_start_matches('[');
                // The text may be malformed or cut off. The members before that point are enough.
                let _ = serde_json::Deserializer::from_str(object).deserialize_map(&mut top);
            }
            Syntax::Toml => {
                let tables = text.lines().map(str::trim).filter(|line| line.starts_with('['));
                top.0.extend(tables.map(|table| (table.trim_matches(['[', ']']), "")));
            }
            // Indented members keep their indentation, so they match no name.
            Syntax::Yaml => top.0.extend(text.lines().filter_map(|line| line.split_once(':'))),
        }
        top
    }

    fn has(&self, names: &[&str]) -> bool {
        names.iter().all(|name| self.0.contains_key(name))
    }

    /// The first word of a member's value; empty if there is none.
    fn word(&self, name: &str) -> &'t str {
        let word = self.0.get(name).and_then(|value| value.split_whitespace().next());
        word.unwrap_or_default().trim_matches(['"', '\''])
    }

    fn meshstore_kind(&self) -> Option<FileKind> {
        Some(match self.word("kind") {
            "DataContract" => FileKind::Contract,
            kind if kind.starts_with("AOL") => FileKind::Manifest,
            _ if self.has(&["cluster", "node"]) => FileKind::Configuration,
            _ if self.has(&["mesh"]) => FileKind::Mesh,
            _ if self.has(&["change"]) => FileKind::Transaction,
            _ if self.has(&["up", "down"]) => FileKind::Migration,
            _ if self.has(&["level", "fields"]) => FileKind::Schema,
            _ if self.has(&["meshstore_export"]) || self.has(&["key", "value"]) => FileKind::Values,
            _ => return None,
        })
    }

    fn foreign(&self) -> Option<ForeignFormat> {
        const IMPORT_CONTRACT: &str = "`datacontract import` of the Data Contract CLI can make a data contract of it";
        // Kinds of Kubernetes' core API group, which has no name. All other groups have one, as in `apps/v1`.
        const CORE_KINDS: [&str; 7] = ["ConfigMap", "List", "Namespace", "Pod", "Secret", "Service", "ServiceAccount"];
        let kind = self.word("kind");
        let is_kubernetes = self.word("apiVersion").contains('/') || CORE_KINDS.contains(&kind);
        Some(if self.has(&["dataContractSpecification"]) {
            ForeignFormat {
                name: "a contract in the Data Contract Specification",
                advice: "convert it to the Open Data Contract Standard with `datacontract export`",
            }
        } else if self.has(&["key", "flags", "value"]) {
            ForeignFormat {
                name: "the output of `consul kv export`",
                advice: "convert it for `meshstore kv import` with: jq -c '.[] | {key, bytes: .value}'",
            }
        } else if self.has(&["Key", "Flags", "Value"]) {
            ForeignFormat {
                name: "a response of Consul's KV API",
                advice: "convert it for `meshstore kv import` with: jq -c '.[] | {key: .Key, bytes: (.Value // \"\")}'",
            }
        } else if self.has(&["header", "kvs"]) {
            ForeignFormat {
                name: "the output of `etcdctl get -w json`",
                advice: "copy the keys with `meshstore etcd import`, or convert it for `meshstore kv import` with: \
                         jq -c '.kvs[] | {key: (.key | @base64d), bytes: (.value // \"\")}'",
            }
        } else if self.has(&["listen-client-urls"]) || self.has(&["initial-cluster"]) {
            ForeignFormat { name: "the configuration of etcd", advice: "`meshstore init` writes one for meshstore" }
        } else if self.has(&["apiVersion", "kind"]) && is_kubernetes && self.meshstore_kind().is_none() {
            ForeignFormat { name: "a Kubernetes manifest", advice: "`kubectl apply` reads it" }
        } else if self.has(&["services"]) && self.meshstore_kind().is_none() {
            ForeignFormat { name: "a Compose file", advice: "`docker compose` reads it" }
        } else if self.word("$schema").contains("json-schema.org") {
            ForeignFormat { name: "a JSON Schema", advice: IMPORT_CONTRACT }
        } else if self.word("type") == "record" && self.has(&["fields"]) {
            ForeignFormat { name: "an Avro schema", advice: IMPORT_CONTRACT }
        } else {
            return None;
        })
    }
}

impl<'t> Visitor<'t> for &mut TopLevel<'t> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'t>>(self, mut members: A) -> Result<(), A::Error> {
        while let Some(name) = members.next_key()? {
            let value = self.0.entry(name).or_default();
            *value = members.next_value::<&RawValue>()?.get();
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::FileKind::*;

    #[test]
    fn a_file_for_another_reader_is_recognised() {
        for (expected, text, part) in [
            (Contract, " \r\n# later\n", "is empty"),
            (Contract, "# orders\ndataContractSpecification: 1.2.1\nid: o\n", "Data Contract Specification"),
            (Values, "[\n\t{\n\t\t\"key\": \"a\",\n\t\t\"flags\": 0,\n\t\t\"value\": \"MQ", "consul kv export"),
            (Values, r#"[{"LockIndex":0,"Key":"a","Flags":0,"Value":null}]"#, "Consul's KV API"),
            (Values, r#"{"header":{"revision":2},"kvs":[{"key":"YQ=="#, "`meshstore etcd import`"),
            (Configuration, "name: a\nlisten-client-urls: http://localhost:2379\n", "configuration of etcd"),
            (Manifest, "---\napiVersion: apps/v1\nkind: Deployment\n", "Kubernetes"),
            (Mesh, r#"{"apiVersion": "v1", "kind": "ConfigMap"}"#, "Kubernetes"),
            (Manifest, "services:\n  web: {image: a}\n", "Compose"),
            (Schema, r#"{"$schema": "https://json-schema.org/draft/2020-12/schema"}"#, "a JSON Schema"),
            (Schema, r#"{"type": "record", "fields": []}"#, "Avro"),
            (Transaction, "mesh:\r\n  name: a\r\n", "a mesh file, not a transaction; `meshstore mesh apply` reads it"),
            (Manifest, "kind: 'DataContract' # ODCS\n", "`meshstore registry push`"),
            (Mesh, "[cluster]\nname = 'a'\n[[node]]\n", "`meshstore serve --config`"),
            (
                Configuration,
                "cluster:\n  name: a\n",
                "looks like YAML, but the configuration of a cluster must be TOML",
            ),
            (Mesh, "```yaml\nmesh: {name: a}\n```\n", "Markdown"),
            (Documents, "- name: Ada\n", "must be JSON"),
            (Mesh, "name = \"a: b\"\n", "looks like TOML, but a mesh file must be YAML or JSON"),
        ] {
            let message = expected.mistaken(text).unwrap_or_default();
            assert!(message.contains(part), "{text}: {message}");
        }
    }

    #[test]
    fn a_mistake_in_a_file_of_the_right_kind_is_left_to_its_reader() {
        for (expected, text) in [
            (Transaction, "change:\n- save_config:\n    apiVersion: apps/v1\n    kind: Deployment\n"),
            (Manifest, "apiVersion: v1\nkind: Agent\n"),
            (Manifest, "apiVersion: aol/v1\nkind: AOLAgent\n"),
            (Values, r#"{"key": "a", "value": {"header": 1, "kvs": 2}, "ttl": 5}"#),
            (Configuration, "[cluster\nname = 'a'\n"),
            (Configuration, "[cluster] # ours\nname = 'a'\n"),
            (Mesh, "{mesh: {nam: a}}"),
            (Values, "[null]"),
            (Values, "nonsense"),
        ] {
            assert_eq!(expected.mistaken(text), None, "{text}");
        }
    }
}
