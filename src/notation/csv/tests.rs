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
    /// Documents that the collection has already.
    stored: Vec<Value>,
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
            "skip-lines" => options.skip_lines = text.split(',').map(|line| line.parse().unwrap()).collect(),
            "keep-totals" => options.keep_totals = text.parse().unwrap(),
            "null" => options.nulls = [text.clone()].into(),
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
    read_next_to(&[], bytes.into(), schema, options)
}

fn read_next_to(stored: &[Value], bytes: Vec<u8>, schema: &str, options: &ReadOptions) -> Result<Reader, String> {
    is_table("a.csv", &bytes, true)?;
    let sheet = Sheet::open(bytes, options)?;
    let declared = declared_types(schema);
    let stored: Vec<String> = stored.iter().map(Value::to_string).collect();
    let with_type = |field: FieldPath| field.type_in(stored.iter().map(String::as_str)).map(|kind| (field.name, kind));
    let mut types: StoredTypes = sheet.undeclared_fields(&declared)?.into_iter().filter_map(with_type).collect();
    sheet.into_reader(&declared, &mut types)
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
        match read_next_to(
            &example.stored,
            bytes,
            &json!({ "fields": example.fields }).to_string(),
            &options(&example.options),
        ) {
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
fn the_first_of_two_files_sets_the_types_of_the_second() {
    let options = ReadOptions::default();
    let mut types = StoredTypes::new();
    let mut next =
        |table: &str| Sheet::open(table.into(), &options)?.into_reader(&Types::new(), &mut types).map(documents);
    next("sku,n,note\n0042,1,null").unwrap();
    assert_eq!(next("sku,n,note\n1200,2,3").unwrap(), [r#"{"sku":"1200","n":2,"note":3}"#]);
    assert!(next("sku,n\n1,few").unwrap_err().contains("holds numbers so far"));
    assert!(next("sku.part\nx").unwrap_err().contains("holds text so far"));
    next("size.cm,tags[0]\n1,red").unwrap();
    assert!(next("size\nlarge").unwrap_err().contains("holds objects so far"));
    assert!(next("tags\nred").unwrap_err().contains("holds lists so far"));
    next("day\n2026-01-31").unwrap();
    assert!(next("day\n46056").unwrap_err().contains("is not written like the stored dates"));
}

#[test]
fn an_error_lists_a_bounded_number_of_lines() {
    let table = format!("item,n\n{}", "tea,1\npot,?\n".repeat(150));
    let error = read(table, "", &ReadOptions::default()).err().unwrap();
    assert!(error.ends_with(",199,201 (the first 100 of 150) to leave them out"), "{error}");
}

#[test]
fn exports_keep_the_order_of_fields_and_are_read_without_options() {
    let original = [r#"{"_id":"a","n":1e21}"#, r#"{"_id":"b","day":"31.01.2026","n":4.5E+12}"#].map(String::from);
    let lines = written(&original, DIALECTS[0]);
    assert_eq!(lines, ["_id,day,n", "a,,1e+21", "b,31.01.2026,4.5e+12"]);
    assert_eq!(read(lines.join("\n"), "", &ReadOptions::default()).unwrap().count, 2);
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
