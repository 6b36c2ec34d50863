//! Reads values from an argument, a file, or standard input.
//!
//! All commands read text through [`text_file`], which accepts what common editors write (UTF-16, byte order marks). Bytes stay
//! unchanged. If a file is refused, [`FileKind`] tells whether it was meant for another reader.

pub(crate) mod condition;
pub(crate) mod grammar;
pub(crate) mod keys;
pub(crate) mod options;
pub(crate) mod paging;
pub(crate) mod pipe;
pub(crate) mod sort_order;
pub(crate) mod trailing_options;

use std::{
    fmt::Display,
    fs::File,
    io::{BufRead, BufReader, Cursor, IsTerminal, Read},
    path::Path,
};

use meshstore_api::{
    limits,
    model::{
        file_kind::FileKind,
        json::told_in,
        text_file::{self, Utf8, Values},
    },
};
use meshstore_domain::yaml;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{failure::Failure, output};

/// The value of an argument: `-` reads standard input, `@FILE` a file, `@@...` is a value that begins with one `@`,
/// and anything else is the value itself.
pub(crate) fn bytes(argument: &str) -> Result<Vec<u8>, Failure> {
    bytes_up_to(argument, limits::VALUE_BYTES)
}

/// The same, with a limit in bytes.
pub(crate) fn bytes_up_to(argument: &str, most: usize) -> Result<Vec<u8>, Failure> {
    match named(argument)? {
        Some(path) => file(path, most),
        None => Ok(itself(argument).into()),
    }
}

/// The argument for a value that may be left out: then it is `-`, if something comes on standard input.
///
/// Errors: `Usage` at a terminal, and if standard input is empty. Otherwise a script with an unset variable would store nothing
/// over a value.
pub(crate) fn or_piped(argument: Option<String>) -> Result<String, Failure> {
    if let Some(argument) = argument {
        return Ok(argument);
    }
    let mut input = std::io::stdin().lock();
    if !input.is_terminal() && input.fill_buf().is_ok_and(|first| !first.is_empty()) {
        return Ok("-".into());
    }
    Err(Failure::usage(
        "the value is missing: pass it as the last argument, or pipe it in. Write '' for an empty value, and -- before one that \
         looks like an option",
    ))
}

/// The file that an argument names, if any; `-` is standard input. Errors: `Usage` if the file does not exist.
fn named(argument: &str) -> Result<Option<&str>, Failure> {
    if argument == "-" {
        return Ok(Some(argument));
    }
    match argument.strip_prefix('@') {
        Some(path) if path.starts_with('@') => Ok(None),
        Some(path) if !Path::new(path).exists() => {
            let shown = output::visible(argument);
            Err(Failure::usage(format!(
                "there is no file {}; to pass a value that begins with @, write @{shown}",
                output::visible(path)
            )))
        }
        path => Ok(path),
    }
}

/// The value of an argument that names no file.
fn itself(argument: &str) -> &str {
    argument.strip_prefix('@').unwrap_or(argument)
}

/// The name of a file in messages.
pub(crate) fn name(path: &str) -> &str {
    if path == "-" { "standard input" } else { path }
}

/// The content of a file, with a limit in bytes; `-` is standard input.
pub(crate) fn file(path: &str, most: usize) -> Result<Vec<u8>, Failure> {
    match path {
        "-" => read(path, std::io::stdin().lock(), most),
        _ => read(path, File::open(path).map_err(|error| unreadable(path, &error))?, most),
    }
}

/// The text of a file, with a limit in bytes; `-` is standard input.
pub(crate) fn file_text(path: &str, most: usize) -> Result<String, Failure> {
    text_file::text(file(path, most)?).map_err(|why| Failure::usage(why).of_file(path))
}

/// The value of an argument that must be text.
pub(crate) fn text(argument: &str) -> Result<String, Failure> {
    text_up_to(argument, limits::VALUE_BYTES)
}

/// The same, with a limit in bytes.
pub(crate) fn text_up_to(argument: &str, most: usize) -> Result<String, Failure> {
    match named(argument)? {
        Some(path) => file_text(path, most),
        // The byte order mark of a file that the shell has inserted, as with "$(cat FILE)".
        None => Ok(itself(argument).trim_start_matches(text_file::MARK).into()),
    }
}

/// The same for an object in JSON or YAML. Errors: also `Usage` if the argument is the name of a file without `@`.
pub(crate) fn object(argument: &str) -> Result<String, Failure> {
    match named(argument)? {
        None if Path::new(argument).is_file() => Err(is_file(argument)),
        _ => text(argument),
    }
}

/// The same for JSON. Errors: `Usage`, which says what is wrong and what to write instead.
pub(crate) fn json(argument: &str) -> Result<String, Failure> {
    let text = text(argument)?;
    let Err(error) = serde_json::from_str::<IgnoredAny>(&text) else { return Ok(text) };
    if let Some(path) = named(argument)? {
        let why = if text.trim().is_empty() { "it is empty".into() } else { told_in(&text, &error) };
        return Err(Failure::usage(format!("is not JSON: {why}")).of_file(path));
    }
    if Path::new(&text).is_file() {
        return Err(is_file(&text));
    }
    let shown = output::cell(&output::visible(&text));
    let why = match text.trim_start().starts_with(['{', '[', '"']) {
        true => told_in(&text, &error),
        false => format!("write text as '\"{shown}\"'"),
    };
    Err(Failure::usage(format!("{shown} is not JSON: {why}")))
}

/// JSON values that are read one after the other.
pub(crate) type Source = Values<BufReader<Utf8<Box<dyn Read>>>>;
/// The same, and their total size in bytes, if it is known.
pub(crate) type Many = (Source, Option<u64>);

/// The documents of an argument, which may be more than fit into memory. The limit in bytes is for each document.
pub(crate) fn many(argument: &str, most: usize) -> Result<Many, Failure> {
    let (mut from, bytes): (Box<dyn Read>, _) = match named(argument)? {
        Some("-") => (Box::new(std::io::stdin().lock()), None),
        Some(path) => {
            let file = File::open(path).map_err(|error| unreadable(path, &error))?;
            // The size of a pipe is not known.
            let bytes = file.metadata().ok().filter(std::fs::Metadata::is_file).map(|file| file.len());
            (Box::new(file), bytes)
        }
        None if Path::new(argument).is_file() => return Err(is_file(argument)),
        None => {
            let bytes = itself(argument).as_bytes().to_vec();
            let length = bytes.len() as u64;
            (Box::new(Cursor::new(bytes)), Some(length))
        }
    };
    let mut head = Vec::new();
    from.by_ref()
        .take(text_file::BEGINNING_BYTES)
        .read_to_end(&mut head)
        .map_err(|error| unreadable(argument, &error))?;
    check_documents(argument, &text_file::beginning(head.as_slice()))?;
    let from: Box<dyn Read> = Box::new(Cursor::new(head).chain(from));
    Ok((Values::new(BufReader::new(Utf8::new(from)), most), bytes))
}

/// Refuses a file of documents whose text, or the beginning of it, is YAML or TOML. Any JSON object may be a document.
pub(crate) fn check_documents(argument: &str, text: &str) -> Result<(), Failure> {
    let Some(path) = named(argument)? else { return Ok(()) };
    if text.trim().is_empty() || text.trim_start().trim_start_matches('[').trim_start().starts_with('{') {
        return Ok(());
    }
    FileKind::Documents.mistaken(text).map_or(Ok(()), |why| Err(Failure::usage(why).of_file(path)))
}

/// Deserializes the value of an argument, in YAML or JSON. Errors name file, line and place.
pub(crate) fn described_argument<T: DeserializeOwned>(kind: FileKind, argument: &str) -> Result<T, Failure> {
    match named(argument)? {
        Some(path) => described(kind, &file_text(path, limits::VALUE_BYTES)?).map_err(|failure| failure.of_file(path)),
        None => described(kind, &object(argument)?),
    }
}

/// Deserializes YAML or JSON. Errors name the line and the place, such as `nodes[3].port`, or say what else the text is.
pub(crate) fn described<T: DeserializeOwned>(kind: FileKind, text: &str) -> Result<T, Failure> {
    deserialized(text).map_err(|failure| or_mistaken(kind, text, failure))
}

/// The failure for a text that was refused: what it is, if it is no file of this kind at all, and otherwise `failure`.
pub(crate) fn or_mistaken(kind: FileKind, text: &str, failure: Failure) -> Failure {
    kind.mistaken(text).map_or(failure, Failure::Usage)
}

fn deserialized<T: DeserializeOwned>(text: &str) -> Result<T, Failure> {
    if serde_json::from_str::<IgnoredAny>(text).is_ok() {
        return placed(text, text);
    }
    let document = yaml::document(text).map_err(|error| Failure::usage(format!("is not YAML or JSON: {error}")))?;
    if document.is_null() {
        return Err(Failure::usage("is empty, or has only comments"));
    }
    placed(text, &document.json(text))
}

/// Deserializes `json`. `written` is the original text, in which errors are located.
fn placed<T: DeserializeOwned>(written: &str, json: &str) -> Result<T, Failure> {
    let read = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json));
    read.map_err(|error| {
        use serde_path_to_error::Segment;
        let path = error.path().iter().filter_map(|segment| match segment {
            Segment::Seq { index } => Some(index.to_string()),
            Segment::Map { key } | Segment::Enum { variant: key } => Some(key.clone()),
            Segment::Unknown => None,
        });
        let place = match error.path().to_string().as_str() {
            "." => String::new(),
            place => format!("{place}: "),
        };
        let line = yaml::document(written).ok().map(|document| document.place(path));
        let line = line.map(|(line, column)| format!("line {line}, column {column}: ")).unwrap_or_default();
        Failure::usage(format!("{line}{place}{}", told_in(json, error.inner())))
    })
}

fn read(path: &str, from: impl Read, most: usize) -> Result<Vec<u8>, Failure> {
    // One byte more than allowed is enough to notice that it is too much: standard input may never end.
    let mut value = Vec::new();
    let enough = u64::try_from(most).unwrap_or(u64::MAX).saturating_add(1);
    from.take(enough).read_to_end(&mut value).map_err(|error| unreadable(path, &error))?;
    if value.len() > most {
        return Err(Failure::usage(format!("{} has more than the allowed {most} bytes", name(path))));
    }
    Ok(value)
}

fn unreadable(path: &str, error: &dyn Display) -> Failure {
    let hint = match path.strip_prefix('@') {
        Some(bare) if Path::new(bare).exists() => format!("; write {bare}, without @: this argument is always a file"),
        _ => String::new(),
    };
    Failure::usage(format!("cannot read {}: {error}{hint}", name(path)))
}

/// The error for the name of a file where its content is expected.
fn is_file(path: &str) -> Failure {
    let shown = output::visible(path);
    Failure::usage(format!("{shown} is the name of a file, not JSON: write @{shown} to read the file"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_itself_or_names_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        std::fs::write(&path, [0, 255, b'\n']).unwrap();
        assert_eq!(bytes(&format!("@{}", path.display())).unwrap(), [0, 255, b'\n'], "every byte");
        assert_eq!(bytes("plain").unwrap(), b"plain");
        assert_eq!(bytes("@@plain").unwrap(), b"@plain");
        assert_eq!(bytes("").unwrap(), b"");
        match bytes("@ada") {
            Err(Failure::Usage(said)) => {
                assert_eq!(said, "there is no file ada; to pass a value that begins with @, write @@ada")
            }
            other => panic!("{other:?}"),
        }
        assert!(matches!(text(&format!("@{}", path.display())), Err(Failure::Usage(_))));
        std::fs::write(&path, vec![0; limits::VALUE_BYTES]).unwrap();
        assert_eq!(bytes(&format!("@{}", path.display())).unwrap().len(), limits::VALUE_BYTES);
        std::fs::write(&path, vec![0; limits::VALUE_BYTES + 1]).unwrap();
        assert!(matches!(bytes(&format!("@{}", path.display())), Err(Failure::Usage(_))));
    }
    #[test]
    fn text_is_the_same_however_its_file_is_saved() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        let argument = format!("@{}", path.display());
        let utf16 = "\u{feff}{\"a\": 0.10}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [b"{\"a\": 0.10}".to_vec(), b"\xef\xbb\xbf{\"a\": 0.10}".to_vec(), utf16] {
            std::fs::write(&path, &saved).unwrap();
            assert_eq!(text(&argument).unwrap(), "{\"a\": 0.10}");
            assert_eq!(json(&argument).unwrap(), "{\"a\": 0.10}");
            assert_eq!(bytes(&argument).unwrap(), saved, "bytes are bytes");
            let described: Box<serde_json::value::RawValue> = described_argument(FileKind::Schema, &argument).unwrap();
            assert_eq!(described.get(), "{\"a\": 0.10}");
        }
    }

    #[test]
    fn a_file_in_the_place_of_what_it_holds_is_told() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        std::fs::write(&path, "{}").unwrap();
        let path = path.display().to_string();
        let told = |answer: Result<String, Failure>| match answer {
            Err(Failure::Usage(said)) => assert!(said.contains(&format!("write @{path}")), "{said}"),
            other => panic!("{other:?}"),
        };
        told(object(&path));
        told(
            described_argument::<Box<serde_json::value::RawValue>>(FileKind::Schema, &path)
                .map(|value| value.get().into()),
        );
        assert_eq!(object(&format!("@{path}")).unwrap(), "{}");
        assert_eq!(object("{}").unwrap(), "{}");
    }

    #[test]
    fn what_is_no_json_says_what_to_write() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        std::fs::write(&path, "{\n\"a\": }").unwrap();
        let path = path.display();
        for (argument, part) in [
            ("fast".to_owned(), "fast is not JSON: write text as '\"fast\"'"),
            ("{'a': 1}".to_owned(), "in double quotes"),
            (path.to_string(), "not JSON: write @"),
            (format!("@{path}"), "value: is not JSON: expected a value"),
        ] {
            match json(&argument) {
                Err(Failure::Usage(said)) => assert!(said.contains(part), "{argument}: {said}"),
                other => panic!("{other:?}"),
            }
        }
        let wrong = described::<std::collections::BTreeMap<String, u32>>(FileKind::Mesh, "a: 1\nb: x\n");
        match wrong {
            Err(Failure::Usage(said)) => {
                assert_eq!(said, "line 2, column 4: b: must be a whole number, 0 or more, is the string \"x\"");
            }
            other => panic!("{other:?}"),
        }
    }
}
