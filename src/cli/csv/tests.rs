//! The examples that the console's reader and writer pass, too.

use std::collections::BTreeMap;

use clap::Parser;
use serde::Deserialize;
use serde_json::{Value, json};

use super::*;

const DIALECTS: [Dialect; 3] = [
    Dialect { separator: ',', decimal: DecimalMark::Point },
    Dialect { separator: ';', decimal: DecimalMark::Comma },
    Dialect { separator: '\t', decimal: DecimalMark::Point },
];

#[derive(Deserialize)]
struct Examples {
    read: BTreeMap<String, ReadExample>,
    write: BTreeMap<String, WriteExample>,
    /// JSON values that are easily changed on the way.
    delicate: Vec<String>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct ReadExample {
    text: String,
    /// Instead of `text`: a character for each byte.
    bytes: String,
    fields: Value,
    options: BTreeMap<String, String>,
    documents: Vec<String>,
    notes: Vec<String>,
    error: Option<String>,
}

#[derive(Deserialize)]
struct WriteExample {
    documents: Vec<String>,
    separator: char,
    lines: Vec<String>,
}

#[derive(Parser)]
struct CommandLine {
    #[command(flatten)]
    options: ReadOptions,
}

fn examples() -> Examples {
    serde_json::from_str(include_str!("../../../tests/notations/tables.json")).unwrap()
}

fn documents(mut reader: Reader) -> Vec<String> {
    std::iter::from_fn(|| reader.next_document().unwrap()).map(|(_, document)| document).collect()
}

fn written(documents: &[String], dialect: Dialect) -> String {
    let mut writer = Writer::new(dialect);
    documents.iter().for_each(|document| writer.add(document).unwrap());
    let mut out = Vec::new();
    writer.finish(&mut out).unwrap();
    String::from_utf8(out).unwrap()
}

fn assert_comes_back(original: &[String]) {
    for dialect in DIALECTS {
        let table = written(original, dialect);
        let reader = Reader::new(table.clone().into(), &declared_types(""), &ReadOptions::default());
        assert_eq!(reader.map(documents).as_deref(), Ok(original), "{table}");
    }
}

#[test]
fn tables_are_read_or_refused() {
    for (name, example) in examples().read {
        let bytes = example.text.bytes().chain(example.bytes.chars().map(|char| char as u8)).collect();
        let flags = example.options.iter().map(|(option, value)| format!("--{option}={value}"));
        let options = CommandLine::parse_from(std::iter::once(String::new()).chain(flags)).options;
        match Reader::new(bytes, &declared_types(&json!({ "fields": example.fields }).to_string()), &options) {
            Err(why) => assert!(example.error.is_some_and(|part| why.contains(&part)), "{name}: {why}"),
            Ok(reader) => {
                let notes = &reader.notes;
                assert_eq!(notes.len(), example.notes.len(), "{name}: {notes:?}");
                assert!(notes.iter().zip(&example.notes).all(|(note, part)| note.contains(part)), "{name}: {notes:?}");
                assert_eq!(documents(reader), example.documents, "{name}");
            }
        }
    }
}

#[test]
fn tables_are_written() {
    for (name, example) in examples().write {
        let dialect = DIALECTS.into_iter().find(|dialect| dialect.separator == example.separator).unwrap();
        assert_eq!(written(&example.documents, dialect), example.lines.join("\n") + "\n", "{name}");
        assert_comes_back(&example.documents);
    }
    assert_eq!(written(&[r#"{"a":"\u00e9"}"#.into()], DIALECTS[0]), "\u{feff}a\né\n");
}

#[test]
fn any_two_values_in_a_column_and_any_name_come_back() {
    let values = examples().delicate;
    for one in &values {
        for other in &values {
            assert_comes_back(&[format!(r#"{{"_id":"a","v":{one}}}"#), format!(r#"{{"_id":"b","v":{other}}}"#)]);
        }
        if one.starts_with('"') {
            assert_comes_back(&[format!(r#"{{"_id":{one},{one}:{{{one}:1}}}}"#)]);
            assert_comes_back(&[format!(r#"{{"_id":"a",{one}:1}}"#)]);
        }
    }
}
