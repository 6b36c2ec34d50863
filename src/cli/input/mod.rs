//! Reads values from an argument, a file, or standard input.
//!
//! All commands read text through [`text_file`], which accepts UTF-8 and whatever a byte order mark announces.
//! Binary values are read unchanged. If a file fails to parse, [`FileKind`] detects whether it is a different kind of
//! file.

pub(crate) mod at;
mod command_groups;
pub(crate) mod condition;
pub(crate) mod documents;
mod empty;
pub(crate) mod grammar;
pub(crate) mod keys;
pub(crate) mod literal;
pub(crate) mod options;
pub(crate) mod paging;
pub(crate) mod pipe;
pub(crate) mod projection;
pub(crate) mod sort_order;
pub(crate) mod table_options;
pub(crate) mod table_types;
pub(crate) mod trailing_options;

use std::{
    fmt::Display,
    fs::File,
    io::{BufRead, IsTerminal, Read},
    path::Path,
};

use meshstore_api::{
    Error, limits,
    model::{file_kind::FileKind, json::describe_error_in, text_file},
};
use meshstore_domain::yaml;
use meshstore_notation::mongosh;
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{failure::Failure, output};

/// The value of an argument: `-` reads standard input, `@FILE` a file, `@@...` is a value that begins with one `@`,
/// and anything else is the value itself. After `--`, every value is [literal](mod@literal).
pub(crate) fn bytes(argument: &str) -> Result<Vec<u8>, Failure> {
    bytes_up_to(argument, limits::VALUE_BYTES)
}

/// Like [`bytes()`], but reads at most `max` bytes.
pub(crate) fn bytes_up_to(argument: &str, max: usize) -> Result<Vec<u8>, Failure> {
    match file_argument(argument)? {
        Some(path) => file(path, max),
        None => Ok(literal(argument).into()),
    }
}

/// Returns the argument, or `-` if it was left out and standard input has data.
///
/// Errors: `Usage` at a terminal, and if standard input is empty. Otherwise a script with an unset variable would overwrite a
/// value with an empty one.
pub(crate) fn or_stdin(argument: Option<String>) -> Result<String, Failure> {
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
fn file_argument(argument: &str) -> Result<Option<&str>, Failure> {
    if argument == "-" {
        return Ok(Some(argument));
    }
    match argument.strip_prefix('@') {
        Some(path) if path.starts_with('@') => Ok(None),
        Some(path) if !Path::new(path).exists() => Err(Failure::usage(format!(
            "there is no file {path}; to pass a value that begins with @, write @{argument}"
        ))),
        path => Ok(path),
    }
}

/// The value of an argument that names no file.
fn literal(argument: &str) -> &str {
    argument.strip_prefix(['@', literal::MARK]).unwrap_or(argument)
}

/// The name of a file in messages.
pub(crate) fn name(path: &str) -> &str {
    if path == "-" { "standard input" } else { path }
}

/// The content of a file, with a limit in bytes; `-` is standard input.
pub(crate) fn file(path: &str, max: usize) -> Result<Vec<u8>, Failure> {
    match path {
        "-" => read(path, std::io::stdin().lock(), max),
        _ => read(path, File::open(path).map_err(|error| unreadable(path, &error))?, max),
    }
}

/// The text of a file, with a limit in bytes; `-` is standard input.
pub(crate) fn file_text(path: &str, max: usize) -> Result<String, Failure> {
    text_file::text(file(path, max)?).map_err(|reason| Failure::usage(reason).in_file(path))
}

/// The value of an argument that must be text.
pub(crate) fn text(argument: &str) -> Result<String, Failure> {
    text_up_to(argument, limits::VALUE_BYTES)
}

/// Like [`text()`], but reads at most `max` bytes.
pub(crate) fn text_up_to(argument: &str, max: usize) -> Result<String, Failure> {
    match file_argument(argument)? {
        Some(path) => file_text(path, max),
        // Strips the byte order mark of a file whose content the shell has inserted, as with "$(cat FILE)".
        None => Ok(literal(argument).trim_start_matches(text_file::MARK).into()),
    }
}

/// The text of an argument that holds a JSON or YAML object. Errors: also `Usage` if it is a file name without `@`.
pub(crate) fn object(argument: &str) -> Result<String, Failure> {
    match file_argument(argument)? {
        None if Path::new(argument).is_file() => Err(missing_at_sign(argument)),
        _ => text(argument),
    }
}

/// The text of an argument that must be valid JSON. Errors: `Usage`, which says what is wrong and what to write instead.
pub(crate) fn json(argument: &str) -> Result<String, Failure> {
    let text = text(argument)?;
    let Err(error) = serde_json::from_str::<IgnoredAny>(&text) else { return Ok(text) };
    if let Some(path) = file_argument(argument)? {
        let reason = if text.trim().is_empty() { "it is empty".into() } else { describe_error_in(&text, &error) };
        return Err(Failure::usage(format!("is not JSON: {reason}")).in_file(path));
    }
    if Path::new(&text).is_file() {
        return Err(missing_at_sign(&text));
    }
    let shown = output::cell(&text);
    let reason = match text.trim_start().starts_with(['{', '[', '"']) {
        true => describe_error_in(&text, &error),
        false => format!("write text as '\"{shown}\"'"),
    };
    Err(Failure::usage(format!("{shown} is not JSON: {reason}")))
}

/// The JSON of an argument in the notation of mongosh. `subject` names it in errors, such as `filter`.
///
/// An empty `argument` stands for one that was left out. Errors: also if one was given, and is blank.
pub(crate) fn mongosh(subject: &str, argument: &str) -> Result<String, Failure> {
    let path = file_argument(argument)?;
    let text = object(argument)?;
    if !argument.is_empty() && text.trim().is_empty() {
        return Err(invalid_notation(subject, path, "must not be empty"));
    }
    mongosh::to_json(&text).map_err(|reason| invalid_notation(subject, path, &reason))
}

/// An error for malformed JSON, of the same kind that a node would return.
fn invalid_notation(subject: &str, path: Option<&str>, reason: &str) -> Failure {
    let failure = Failure::from(Error::invalid(subject, "", reason));
    match path {
        Some(path) => failure.in_file(path),
        None => failure,
    }
}

/// Deserializes the value of an argument, in YAML or JSON. Errors name the file, the line and the field path.
pub(crate) fn deserialize_argument<T: DeserializeOwned>(kind: FileKind, argument: &str) -> Result<T, Failure> {
    match file_argument(argument)? {
        Some(path) => {
            deserialize(kind, &file_text(path, limits::VALUE_BYTES)?).map_err(|failure| failure.in_file(path))
        }
        None => deserialize(kind, &object(argument)?),
    }
}

/// Deserializes YAML or JSON. Errors name the line and the field path, such as `nodes[3].port`, or say which other kind
/// of file the text appears to be.
pub(crate) fn deserialize<T: DeserializeOwned>(kind: FileKind, text: &str) -> Result<T, Failure> {
    parse_yaml_or_json(text).map_err(|failure| explain_wrong_kind(kind, text, failure))
}

/// Replaces `failure` with a better message if the text is recognisably another kind of file.
pub(crate) fn explain_wrong_kind(kind: FileKind, text: &str, failure: Failure) -> Failure {
    kind.mistaken(text).map_or(failure, Failure::Usage)
}

fn parse_yaml_or_json<T: DeserializeOwned>(text: &str) -> Result<T, Failure> {
    if serde_json::from_str::<IgnoredAny>(text).is_ok() {
        return deserialize_with_location(text, text);
    }
    let document = yaml::document(text).map_err(|error| Failure::usage(format!("is not YAML or JSON: {error}")))?;
    if document.is_null() {
        return Err(Failure::usage("is empty, or has only comments"));
    }
    deserialize_with_location(text, &document.json(text))
}

/// Deserializes `json`, which was converted from `original`. Errors report positions in `original`.
fn deserialize_with_location<T: DeserializeOwned>(original: &str, json: &str) -> Result<T, Failure> {
    let result = serde_path_to_error::deserialize(&mut serde_json::Deserializer::from_str(json));
    result.map_err(|error| {
        use serde_path_to_error::Segment;
        let path = error.path().iter().filter_map(|segment| match segment {
            Segment::Seq { index } => Some(index.to_string()),
            Segment::Map { key } | Segment::Enum { variant: key } => Some(key.clone()),
            Segment::Unknown => None,
        });
        let location = match error.path().to_string().as_str() {
            "." => String::new(),
            location => format!("{location}: "),
        };
        let line = yaml::document(original).ok().map(|document| document.place(path));
        let line = line.map(|(line, column)| format!("line {line}, column {column}: ")).unwrap_or_default();
        Failure::usage(format!("{line}{location}{}", describe_error_in(json, error.inner())))
    })
}

fn read(path: &str, reader: impl Read, max: usize) -> Result<Vec<u8>, Failure> {
    // One byte more than allowed is enough to detect oversized input: standard input may never end.
    let mut value = Vec::new();
    let read_limit = u64::try_from(max).unwrap_or(u64::MAX).saturating_add(1);
    reader.take(read_limit).read_to_end(&mut value).map_err(|error| unreadable(path, &error))?;
    if value.len() > max {
        return Err(Failure::usage(format!("{} has more than the allowed {max} bytes", name(path))));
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

/// The error for a file name that was passed without `@`.
fn missing_at_sign(path: &str) -> Failure {
    Failure::usage(format!("{path} is the name of a file, not JSON: write @{path} to read the file"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_argument_is_a_literal_or_a_file_reference() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        std::fs::write(&path, [0, 255, b'\n']).unwrap();
        assert_eq!(bytes(&format!("@{}", path.display())).unwrap(), [0, 255, b'\n'], "every byte");
        assert_eq!(bytes("plain").unwrap(), b"plain");
        assert_eq!(bytes("@@plain").unwrap(), b"@plain");
        assert_eq!(bytes("").unwrap(), b"");
        match bytes("@ada") {
            Err(Failure::Usage(message)) => {
                assert_eq!(message, "there is no file ada; to pass a value that begins with @, write @@ada")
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
    fn file_text_is_the_same_in_every_encoding() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        let argument = format!("@{}", path.display());
        let utf16 = "\u{feff}{\"a\": 0.10}".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for saved in [b"{\"a\": 0.10}".to_vec(), b"\xef\xbb\xbf{\"a\": 0.10}".to_vec(), utf16] {
            std::fs::write(&path, &saved).unwrap();
            assert_eq!(text(&argument).unwrap(), "{\"a\": 0.10}");
            assert_eq!(json(&argument).unwrap(), "{\"a\": 0.10}");
            assert_eq!(bytes(&argument).unwrap(), saved, "bytes are bytes");
            let described: Box<serde_json::value::RawValue> =
                deserialize_argument(FileKind::Schema, &argument).unwrap();
            assert_eq!(described.get(), "{\"a\": 0.10}");
        }
    }

    #[test]
    fn a_file_path_without_an_at_sign_gets_a_hint() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("value");
        std::fs::write(&path, "{}").unwrap();
        let path = path.display().to_string();
        let assert_hint = |result: Result<String, Failure>| match result {
            Err(Failure::Usage(message)) => assert!(message.contains(&format!("write @{path}")), "{message}"),
            other => panic!("{other:?}"),
        };
        assert_hint(object(&path));
        assert_hint(
            deserialize_argument::<Box<serde_json::value::RawValue>>(FileKind::Schema, &path)
                .map(|value| value.get().into()),
        );
        assert_eq!(object(&format!("@{path}")).unwrap(), "{}");
        assert_eq!(object("{}").unwrap(), "{}");
    }

    #[test]
    fn invalid_json_is_rejected_with_a_hint() {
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
                Err(Failure::Usage(message)) => assert!(message.contains(part), "{argument}: {message}"),
                other => panic!("{other:?}"),
            }
        }
        let invalid = deserialize::<std::collections::BTreeMap<String, u32>>(FileKind::Mesh, "a: 1\nb: x\n");
        match invalid {
            Err(Failure::Usage(message)) => {
                assert_eq!(message, "line 2, column 4: b: must be a whole number, 0 or more, is the string \"x\"");
            }
            other => panic!("{other:?}"),
        }
    }
}
