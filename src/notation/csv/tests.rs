//! Reads and writes the tables in `examples.json`.

use std::collections::BTreeMap;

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

fn examples() -> Examples {
    serde_json::from_str(include_str!("examples.json")).unwrap()
}

fn options(provided: &BTreeMap<String, String>) -> ReadOptions {
    let mut options = ReadOptions::default();
    for (name, text) in provided {
        match name.as_str() {
            "separator" => options.separator = Some(text.parse().unwrap()),
            "encoding" => options.encoding = Some(text.parse().unwrap()),
            "header-line" => options.header_line = Some(text.parse().unwrap()),
            "decimal" => options.decimal = Some(text.parse().unwrap()),
            "dates" => options.dates = Some(text.parse().unwrap()),
            "utc-offset" => options.utc_offset = Some(text.parse().unwrap()),
            "type" => options.types.push(text.parse().unwrap()),
            _ => panic!("{name} is not an option"),
        }
    }
    options
}

fn read(bytes: impl Into<Vec<u8>>, schema: &str, options: &ReadOptions) -> Result<Reader, String> {
    Sheet::open(bytes.into(), options)?.into_reader(&declared_types(schema))
}

fn documents(reader: Reader) -> Vec<String> {
    reader.map(|document| document.json).collect()
}

fn written(documents: &[String], dialect: Dialect) -> Vec<String> {
    let mut writer = Writer::new(dialect);
    documents.iter().for_each(|document| writer.observe(document).unwrap());
    writer.header().into_iter().chain(documents.iter().map(|document| writer.row(document))).collect()
}

fn assert_round_trips(original: &[String]) {
    for dialect in DIALECTS {
        let table = written(original, dialect).join("\n");
        assert_eq!(
            read(table.as_str(), "", &ReadOptions::default()).map(documents).as_deref(),
            Ok(original),
            "{table}"
        );
    }
}

#[test]
fn tables_are_read_or_refused() {
    for (name, example) in examples().read {
        let bytes: Vec<u8> = example.text.bytes().chain(example.bytes.chars().map(|char| char as u8)).collect();
        match read(bytes, &json!({ "fields": example.fields }).to_string(), &options(&example.options)) {
            Err(reason) => assert!(example.error.is_some_and(|part| reason.contains(&part)), "{name}: {reason}"),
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
        assert_eq!(written(&example.documents, dialect), example.lines, "{name}");
        assert_round_trips(&example.documents);
    }
}

#[test]
fn a_table_beyond_the_limits_is_refused() {
    let limits = Limits { columns: 3, row_bytes: 1 << 10, json_bytes: 1 << 20 };
    let refusal = |table: String| read(table, "", &ReadOptions { limits, ..ReadOptions::default() }).err();
    assert_eq!(refusal(format!("a,b,c\nx,y,{}", "z".repeat(1_020))), None);
    assert!(refusal("a,b,c\nx,y,z,".into()).unwrap().starts_with("line 2 has more than 3 cells"));
    assert!(refusal(format!("a,b,c\nx,y,{}", "z".repeat(1_021))).unwrap().starts_with("line 2 is longer than 1 KiB"));
    let long_name = format!("{}\n{}", "a".repeat(1_000), "x\n".repeat(1_100));
    assert!(refusal(long_name).unwrap().starts_with("has more than 1 MiB of documents"));
}

#[test]
fn any_two_values_in_a_column_and_any_name_round_trip() {
    let values = examples().delicate;
    for one in &values {
        for other in &values {
            assert_round_trips(&[format!(r#"{{"_id":"a","v":{one}}}"#), format!(r#"{{"_id":"b","v":{other}}}"#)]);
        }
        if one.starts_with('"') {
            assert_round_trips(&[format!(r#"{{"_id":{one},{one}:{{{one}:1}}}}"#)]);
            assert_round_trips(&[format!(r#"{{"_id":"a",{one}:1}}"#)]);
        }
    }
}
