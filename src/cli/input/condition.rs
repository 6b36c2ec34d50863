//! Parses the filter conditions of `--where`: `age>=18`, `status != 'done'`, `name startsWith A`.
//!
//! Operators from other query languages that would be misparsed, such as `=>` and `!==`, are rejected with an error
//! that shows the correct form. Unquoted text that may contain a second condition is rejected too.

use meshstore_api::model::lookalike;
use meshstore_client::{Filter, Operator};
use serde_json::Value as Json;

/// Longer symbols come before their own prefixes.
const SYMBOLS: [(&str, Operator); 10] = [
    (">=", Operator::Gte),
    ("<=", Operator::Lte),
    ("!=", Operator::Ne),
    ("^=", Operator::StartsWith),
    ("$=", Operator::EndsWith),
    ("*=", Operator::Contains),
    ("==", Operator::Eq),
    ("=", Operator::Eq),
    (">", Operator::Gt),
    ("<", Operator::Lt),
];
const OPERATORS: &str = "eq ne gt gte lt lte contains startsWith endsWith in nin, = != > >= < <= ^= $= *=";
/// Operators of other languages. They are refused, because before a symbol such as `=` they would be read as part of the
/// field's name.
const FOREIGN_OPERATORS: [&str; 14] =
    ["like", "ilike", "is", "not", "between", "matches", "regex", "equals", "has", "exists", "and", "or", "&&", "||"];

/// Parses a condition. Errors: what is wrong, and what to write instead.
pub(crate) fn parse(text: &str) -> Result<Filter, String> {
    let text = text.trim();
    let mut words = text.splitn(3, char::is_whitespace);
    if let Some(field) = words.next()
        && let Some(Ok(operator)) = words.next().map(str::parse)
        && !SYMBOLS.iter().any(|(symbol, _)| field.contains(symbol))
    {
        return build_filter(text, field, operator, words.next().unwrap_or_default());
    }
    // The first symbol in the text; if two begin at the same position, the longer one.
    let found = SYMBOLS.iter().filter_map(|(symbol, operator)| text.find(symbol).map(|at| (at, *symbol, *operator)));
    let found = found.min_by_key(|(at, symbol, _)| (*at, std::cmp::Reverse(symbol.len())));
    let word = text.split_whitespace().nth(1).unwrap_or_default();
    let Some((at, symbol, operator)) = found else {
        return Err(match text.split_whitespace().count() {
            3.. => format!("{word:?} is not an operator in {text:?}; use one of: {OPERATORS}"),
            _ => format!(
                "{text:?} is not a condition: write FIELD OPERATOR VALUE, like 'age>=18' or 'name startsWith A'"
            ),
        });
    };
    let field = text.get(..at).unwrap_or_default();
    let value = text.get(at + symbol.len()..).unwrap_or_default();
    if value.starts_with(['=', '<', '>', '!', '~']) || field.ends_with(['!', '~', '&', '|']) {
        let begin = field.trim_end_matches(|char: char| "=<>!~&|".contains(char)).len();
        let symbols: String = text.chars().skip(text.get(..begin).unwrap_or_default().chars().count()).collect();
        let symbols: String = symbols.chars().take_while(|char| "=<>!~&|".contains(*char)).collect();
        let hint = match symbols.as_str() {
            "=>" => "; greater or equal is >=",
            "=<" => "; less or equal is <=",
            "!==" | "<>" | "=!" => "; not equal is !=",
            "===" => "; equal is =",
            "=~" | "~=" => "; contains is *=, begins with is ^=, ends with is $=",
            _ => "",
        };
        return Err(format!(
            "{symbols:?} is not an operator in {text:?}{hint}. Put a value that begins with such a sign in quotes, like 'a=\"<b>\"'"
        ));
    }
    if field.split_whitespace().nth(1).is_some_and(|word| FOREIGN_OPERATORS.contains(&word.to_lowercase().as_str())) {
        return Err(format!("{word:?} is not an operator in {text:?}; use one of: {OPERATORS}"));
    }
    build_filter(text, field, operator, value)
}

fn build_filter(text: &str, field: &str, operator: Operator, value: &str) -> Result<Filter, String> {
    let field = field.trim();
    let field = unquote(field, '"').or_else(|| unquote(field, '\'')).unwrap_or(field);
    if field.is_empty() {
        return Err(format!("{text:?} names no field: write FIELD OPERATOR VALUE, like 'age>=18'"));
    }
    let mut value = value.trim();
    let mut second = None;
    if let Some((first, conjunction, other)) = split_conjunction(value).filter(|_| !operand(value).is_delimited) {
        let first = first.trim();
        if !conjunction.eq_ignore_ascii_case("and") && conjunction != "&&" {
            return Err(format!("{text:?}: for `or`, write {{\"or\": [...]}} in the JSON form, which --help shows"));
        }
        // Ambiguous: the `and` may be part of the unquoted value.
        if !operand(first).is_delimited {
            let before = text.get(..text.len() - value.len()).unwrap_or_default();
            return Err(format!(
                "{text:?} may mean one condition or two: put text in quotes, or write --where '{before}{first}' --where '{other}'"
            ));
        }
        value = first;
        second = Some(parse(other)?);
    }
    if value.starts_with(lookalike::is_quote) && value.ends_with(lookalike::is_quote) {
        return Err(format!("{text:?} has typographic quotes: replace them with straight ones, like 'name=\"Ada\"'"));
    }
    let operand = operand(value);
    if matches!(operator, Operator::In | Operator::Nin) && !operand.json.starts_with('[') {
        return Err(format!(
            "{text:?}: in and nin need a list, like 'age in [18, 21]' or 'name in [\"Ada\", \"Ben\"]'"
        ));
    }
    let first = Filter::field(field, operator, operand.json);
    Ok(match second {
        None => first,
        Some(Filter::All(others)) => Filter::All([vec![first], others].concat()),
        Some(other) => Filter::All(vec![first, other]),
    })
}

/// The text between two quotation marks.
fn unquote(text: &str, quote: char) -> Option<&str> {
    text.strip_prefix(quote)?.strip_suffix(quote)
}

struct Operand {
    json: String,
    /// Whether it was written as JSON or in quotes, so that it is clear where it ends.
    is_delimited: bool,
}

/// Parses a value: JSON, a string in single quotes, or otherwise a plain string.
fn operand(text: &str) -> Operand {
    if serde_json::from_str::<serde::de::IgnoredAny>(text).is_ok() {
        return Operand { json: text.to_owned(), is_delimited: true };
    }
    let inner = unquote(text, '\'').filter(|inner| !inner.contains('\''));
    Operand { json: Json::from(inner.unwrap_or(text)).to_string(), is_delimited: inner.is_some() }
}

/// Splits a value that is followed by another condition: the value, the conjunction, and that condition.
fn split_conjunction(value: &str) -> Option<(&str, &str, &str)> {
    let conjunctions = [" and ", " or ", " && ", " || ", " AND ", " OR "];
    let found = conjunctions.iter().filter_map(|conjunction| Some((value.find(conjunction)?, *conjunction)));
    let (at, conjunction) = found.min()?;
    let first = value.get(..at)?;
    let second = value.get(at + conjunction.len()..)?.trim();
    let has_symbol = SYMBOLS.iter().any(|(symbol, _)| second.contains(symbol));
    let has_word = second.split_whitespace().nth(1).is_some_and(|word| word.parse::<Operator>().is_ok());
    (has_symbol || has_word).then_some((first, conjunction.trim(), second))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_are_parsed_in_all_notations() {
        for (text, field, operator, operand) in [
            ("age>=18", "age", Operator::Gte, "18"),
            ("age >= 18", "age", Operator::Gte, "18"),
            ("age<18", "age", Operator::Lt, "18"),
            ("name=Ada", "name", Operator::Eq, "\"Ada\""),
            ("name==Ada", "name", Operator::Eq, "\"Ada\""),
            ("name=\"18\"", "name", Operator::Eq, "\"18\""),
            ("name!=", "name", Operator::Ne, "\"\""),
            ("name=a=b", "name", Operator::Eq, "\"a=b\""),
            ("$key^=user:", "$key", Operator::StartsWith, "\"user:\""),
            ("file$=.rs", "file", Operator::EndsWith, "\".rs\""),
            ("tags*=x", "tags", Operator::Contains, "\"x\""),
            ("age in [1, 2]", "age", Operator::In, "[1, 2]"),
            ("name startsWith A >= B", "name", Operator::StartsWith, "\"A >= B\""),
            ("a eq null", "a", Operator::Eq, "null"),
            ("n=-1", "n", Operator::Eq, "-1"),
            ("title=a eq b", "title", Operator::Eq, "\"a eq b\""),
            ("status != 'done'", "status", Operator::Ne, "\"done\""),
            ("status ne 'done'", "status", Operator::Ne, "\"done\""),
            ("zip='01234'", "zip", Operator::Eq, "\"01234\""),
            ("name=O'Brien", "name", Operator::Eq, "\"O'Brien\""),
            ("\"address.city\" = Rome", "address.city", Operator::Eq, "\"Rome\""),
            ("first name=Ada", "first name", Operator::Eq, "\"Ada\""),
            ("title=war and peace", "title", Operator::Eq, "\"war and peace\""),
            ("title=\"a and b=c\"", "title", Operator::Eq, "\"a and b=c\""),
            ("html=\"<b>\"", "html", Operator::Eq, "\"<b>\""),
        ] {
            assert_eq!(parse(text).unwrap(), Filter::field(field, operator, operand), "{text}");
        }
    }

    #[test]
    fn conditions_joined_by_and_must_all_hold() {
        let expected = [("age", Operator::Gt, "17"), ("age", Operator::Lt, "20"), ("name", Operator::Eq, "\"Ada\"")];
        let expected =
            Filter::All(expected.map(|(field, operator, value)| Filter::field(field, operator, value)).into());
        for text in ["age>17 and age<20 and name=Ada", "age > 17 && age lt 20 AND name='Ada'"] {
            assert_eq!(parse(text).unwrap(), expected, "{text}");
        }
    }

    #[test]
    fn an_invalid_condition_is_rejected_with_a_hint() {
        for (text, part) in [
            ("age", "FIELD OPERATOR VALUE"),
            ("age like 18", "\"like\" is not an operator"),
            ("name like 'a=b'", "\"like\" is not an operator"),
            ("a and b", "\"and\" is not an operator"),
            ("age=>18", "\"=>\" is not an operator in \"age=>18\"; greater or equal is >="),
            ("age =< 18", "less or equal is <="),
            ("age!==18", "\"!==\" is not an operator in \"age!==18\"; not equal is !="),
            ("age===18", "\"===\" is not an operator"),
            ("age<>18", "not equal is !="),
            ("name=~A", "\"=~\" is not an operator"),
            ("name~=A", "\"~=\" is not an operator"),
            ("name=Ada and age<20", "--where 'name=Ada' --where 'age<20'"),
            ("name eq Ada and age lt 20", "--where 'name eq Ada' --where 'age lt 20'"),
            ("age>17 and age=>20", "\"=>\" is not an operator"),
            ("age<3 or age>9", "JSON form"),
            ("=5", "names no field"),
            ("name=“Ada”", "typographic quotes"),
            ("age in 18", "a list, like"),
            ("", "FIELD OPERATOR VALUE"),
        ] {
            let reason = parse(text).unwrap_err();
            assert!(reason.contains(part), "{text}: {reason}");
        }
    }
}
