//! Refuses a no-break space, or another unusual ("odd") Unicode space, where YAML needs a plain space.
//!
//! YAML treats such a space as an ordinary character. So a line that is indented with it becomes a member of another
//! object, and `name:<U+00A0>lab` is one word. But within a description it is data, and must stay. Therefore a text is
//! refused only if its structure would be different with plain spaces.

use meshstore_api::model::lookalike::{described, is_odd_space, with_plain_spaces};

use super::document::{Node, parse};

/// Checks a text for odd spaces that change its structure. `document` is the parsed text, or `None` if it is not valid
/// YAML. Errors: a description of the space, with its position.
pub(super) fn check(text: &str, document: Option<&Node>) -> Result<(), String> {
    if !text.contains(is_odd_space) {
        return Ok(());
    }
    let Ok(plain) = parse(&with_plain_spaces(text)) else { return Ok(()) };
    if document.is_some_and(|document| document.has_shape_of(&plain)) {
        return Ok(());
    }
    let in_syntax = |before: char, after: char| " :-,[{".contains(before) || " :,]}".contains(after);
    Err(describe_first(text, in_syntax).or_else(|| describe_first(text, |_, _| true)).unwrap_or_default())
}

/// Describes the first odd space whose neighbours satisfy `accepts`. The ends of a line count as spaces.
fn describe_first(text: &str, accepts: impl Fn(char, char) -> bool) -> Option<String> {
    text.lines().zip(1..).find_map(|(line, number): (&str, u64)| {
        let (column, space) = line.char_indices().zip(1..).find_map(|((at, char), column): (_, u64)| {
            let before = line.get(..at)?.chars().next_back().unwrap_or(' ');
            let after = line.get(at..)?.chars().nth(1).unwrap_or(' ');
            (is_odd_space(char) && accepts(before, after)).then_some((column, char))
        })?;
        Some(format!("found {} at line {number}, column {column}", described(space)?))
    })
}

#[cfg(test)]
mod tests {
    use crate::yaml::json;

    /// Parses a text in which `~` stands for a no-break space.
    fn read(text: &str) -> Result<String, String> {
        json(&text.replace('~', "\u{a0}")).map(|json| json.replace('\u{a0}', "~"))
    }

    #[test]
    fn a_space_that_changes_the_structure_is_reported() {
        for (text, position) in [
            ("mesh:\n  name:~lab\n  open: true\n", "line 2, column 8"),
            ("mesh:\n  name:~lab\n", "line 2, column 8"),
            ("about: 10~km\nvalue:\n  x: 1\n~~y: 2\n", "line 4, column 1"),
            ("tags:\n  -~a\n", "line 2, column 4"),
            ("port: 9443~\n", "line 1, column 11"),
            ("{\"a\":~1}", "line 1, column 6"),
        ] {
            let reason = read(text).unwrap_err();
            assert!(
                reason.starts_with("found a no-break space (U+00A0") && reason.ends_with(position),
                "{text}: {reason}"
            );
        }
    }

    #[test]
    fn a_space_within_a_string_is_data() {
        for (text, json) in [
            ("a: 10~km~\n# a~comment\n", r#"{"a":"10~km~"}"#),
            ("a: Note:~this\n", r#"{"a":"Note:~this"}"#),
            ("a: |\n  b:~c\n  ~d\n", r#"{"a":"b:~c\n~d\n"}"#),
            ("{'~a~b': '~1', c: ~~}", r#"{"~a~b":"~1","c":"~~"}"#),
        ] {
            assert_eq!(read(text).unwrap(), json);
        }
    }
}
