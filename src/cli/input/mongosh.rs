//! Translates what people type in mongosh into Extended JSON: bare names, single quotes, `/patterns/`, `ISODate(…)`.
//!
//! Only literals are read; nothing is evaluated. JSON passes byte for byte, and numbers keep their digits. The console has the
//! same reader, and `tests/notations/mongosh.json` holds both to the same results.

use meshstore_api::model::lookalike;
use meshstore_platform::{Clock, clock::RealClock};
use serde::de::IgnoredAny;

use crate::syntax::{group, is_json, pattern, quote};

/// Deepest nesting of brackets.
const MAX_DEPTH: usize = 128;

/// The JSON of one value. A blank text stays as it is. Errors: what is wrong, and where.
pub(crate) fn to_json(text: &str) -> Result<String, String> {
    if text.trim_ascii().is_empty() || is_json(text) {
        return Ok(text.into());
    }
    let mut parser = Parser::new(text);
    let json = parser.value()?;
    if parser.is_at_end() { Ok(json) } else { Err(parser.expected("the end")) }
}

/// Like [`to_json`], for any number of values that follow each other.
pub(crate) fn sequence_to_json(text: &str) -> Result<String, String> {
    if serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>().all(|value| value.is_ok()) {
        return Ok(text.into());
    }
    let mut parser = Parser::new(text);
    let mut values = Vec::new();
    while !parser.is_at_end() {
        values.push(parser.value()?);
    }
    Ok(values.join("\n"))
}

struct Parser<'t> {
    text: &'t str,
    rest: &'t str,
    depth: usize,
}

impl<'t> Parser<'t> {
    fn new(text: &'t str) -> Self {
        Self { text, rest: text, depth: 0 }
    }

    fn value(&mut self) -> Result<String, String> {
        self.skip_space();
        match self.rest.chars().next() {
            Some('{') => Ok(format!("{{{}}}", self.items('{', '}', Self::member)?.join(","))),
            Some('[') => Ok(format!("[{}]", self.items('[', ']', Self::value)?.join(","))),
            Some('"' | '\'') => Ok(quote(&self.string()?)),
            Some('/') => Ok(self.regex()?.to_json()),
            _ => self.word_or_call(),
        }
    }

    /// Reads what stands between two brackets, separated by commas.
    fn items(
        &mut self,
        open: char,
        close: char,
        item: fn(&mut Self) -> Result<String, String>,
    ) -> Result<Vec<String>, String> {
        if self.depth == MAX_DEPTH {
            return Err(self.error(&format!("brackets are nested more than {MAX_DEPTH} deep")));
        }
        self.eat(open);
        self.depth += 1;
        let mut items = Vec::new();
        while !self.eat(close) {
            items.push(item(self)?);
            if !self.eat(',') && !self.rest.starts_with(close) {
                return Err(self.expected(&format!("a comma or {close}")));
            }
        }
        self.depth -= 1;
        Ok(items)
    }

    fn member(&mut self) -> Result<String, String> {
        let name = match self.rest.chars().next() {
            Some('"' | '\'') => self.string()?,
            Some(':') => {
                return Err(self.expected("a name") + "; a shell removes $names unless they are in single quotes");
            }
            _ => self.word().ok_or_else(|| self.expected("a name"))?.into(),
        };
        if !self.eat(':') {
            return Err(self.expected("a colon"));
        }
        self.skip_space();
        if name == "$regex" && self.rest.starts_with('/') {
            return Ok(self.regex()?.to_operator());
        }
        Ok(format!("{}:{}", quote(&name), self.value()?))
    }

    fn string(&mut self) -> Result<String, String> {
        let literal = self.take(pattern!(r#"^("(\\.|[^"\\\n])*"|'(\\.|[^'\\\n])*')"#));
        let literal = literal.ok_or_else(|| self.error("this string has no closing quote"))?;
        unescape(literal.get(1..literal.len() - 1).unwrap_or_default()).map_err(|why| self.error(&why))
    }

    fn regex(&mut self) -> Result<RegularExpression, String> {
        let literal = self.take(pattern!(r"^/(\\.|\[(\\.|[^\]\\\n])*\]|[^/\[\\\n])+/[a-z]*"));
        let (source, flags) = literal
            .and_then(|literal| literal.get(1..)?.rsplit_once('/'))
            .ok_or_else(|| self.error("this regular expression has no closing /"))?;
        RegularExpression::new(source, flags).map_err(|why| self.error(&why))
    }

    fn word_or_call(&mut self) -> Result<String, String> {
        let start = self.rest;
        self.take(pattern!(r"^new +"));
        let word = self.word().ok_or_else(|| self.expected("a value"))?;
        self.skip_space();
        let json = match word {
            _ if self.rest.starts_with('(') => call(word, &self.items('(', ')', Self::value)?),
            "true" | "false" | "null" => Ok(word.into()),
            "NaN" | "Infinity" | "-Infinity" | "undefined" => Err(format!("found {word}, which JSON does not have")),
            "True" | "False" | "None" => Err(format!("{word} is not a value: write true, false or null")),
            _ => number(word).ok_or_else(|| format!("{word} is not a value: put text in quotes")),
        };
        json.map_err(|why| {
            self.rest = start;
            self.error(&why)
        })
    }

    fn word(&mut self) -> Option<&'t str> {
        let end = self.rest.find(|char: char| !char.is_alphanumeric() && !"_$.+-".contains(char));
        Some(self.advance(end.unwrap_or(self.rest.len()))).filter(|word| !word.is_empty())
    }

    fn skip_space(&mut self) {
        self.take(pattern!(r"^([ \t\r\n]|//.*|/\*(?s:.*?)\*/)+"));
    }

    fn is_at_end(&mut self) -> bool {
        self.skip_space();
        self.rest.is_empty()
    }

    fn eat(&mut self, sign: char) -> bool {
        self.skip_space();
        self.rest.strip_prefix(sign).map(|rest| self.rest = rest).is_some()
    }

    fn take(&mut self, token: &regex::Regex) -> Option<&'t str> {
        Some(self.advance(token.find(self.rest)?.end()))
    }

    fn advance(&mut self, bytes: usize) -> &'t str {
        let (taken, rest) = self.rest.split_at(bytes);
        self.rest = rest;
        taken
    }

    fn expected(&self, what: &str) -> String {
        let found = self.rest.chars().next().map(|char| lookalike::described(char).unwrap_or_else(|| char.into()));
        self.error(&format!("expected {what}, found {}", found.as_deref().unwrap_or("the end")))
    }

    fn error(&self, why: &str) -> String {
        let (before, _) = self.text.split_at(self.text.len() - self.rest.len());
        let line = before.split('\n').count();
        let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
        format!("line {line}, column {column}: {why}")
    }
}

struct RegularExpression {
    source: String,
    options: String,
}

impl RegularExpression {
    fn new(source: &str, flags: &str) -> Result<Self, String> {
        match flags.chars().find(|flag| !"imsxgu".contains(*flag)) {
            Some(flag) => Err(format!("{flag} is not a flag of regular expressions: use i, m, s or x")),
            // Patterns always match Unicode, and one match is enough.
            None => Ok(Self { source: source.into(), options: flags.replace(['g', 'u'], "") }),
        }
    }

    fn to_json(&self) -> String {
        format!(r#"{{"$regularExpression":{{"pattern":{},"options":"{}"}}}}"#, quote(&self.source), self.options)
    }

    fn to_operator(&self) -> String {
        match self.options.as_str() {
            "" => format!(r#""$regex":{}"#, quote(&self.source)),
            options => format!(r#""$regex":{},"$options":"{options}""#, quote(&self.source)),
        }
    }
}

/// Resolves the escapes of a string. Unlike JavaScript it refuses unknown ones, since `'\d'` is never meant as `d`.
fn unescape(content: &str) -> Result<String, String> {
    let special = pattern!(r#"\\x([0-9a-fA-F]{2})|\\.|["\t]"#);
    let json = special.replace_all(content, |found: &regex::Captures| match group(found, 0) {
        "\\'" => "'".into(),
        "\"" => "\\\"".into(),
        "\t" => "\\t".into(),
        escape if group(found, 1).is_empty() => escape.to_owned(),
        _ => format!("\\u00{}", group(found, 1)),
    });
    serde_json::from_str(&format!("\"{json}\""))
        .map_err(|_| "this string has a wrong escape or a control character: write a backslash as \\\\".into())
}

fn number(word: &str) -> Option<String> {
    let parts = pattern!(r"^(?:\+|(-))?(0|[1-9](?:_?[0-9])*)?(?:(\.[0-9]+)|\.)?([eE][+-]?[0-9]+)?$").captures(word)?;
    let whole = match group(&parts, 2) {
        "" if group(&parts, 3).is_empty() => return None,
        "" => "0".into(),
        digits => digits.replace('_', ""),
    };
    Some([group(&parts, 1), &whole, group(&parts, 3), group(&parts, 4)].concat())
}

/// The value of a constructor. Its arguments are JSON.
fn call(name: &str, arguments: &[String]) -> Result<String, String> {
    let texts: Vec<String> =
        arguments.iter().map(|json| serde_json::from_str(json).unwrap_or_else(|_| json.clone())).collect();
    let only = if let [text] = texts.as_slice() { text.as_str() } else { "" };
    let takes = |what: &str| format!("{name} takes {what}");
    match name {
        "ObjectId" if pattern!("^[0-9a-fA-F]{24}$").is_match(only) => Ok(quote(&only.to_lowercase())),
        "ObjectId" => Err(takes("24 hexadecimal digits in quotes")),
        "UUID" => uuid(only).ok_or_else(|| takes("32 hexadecimal digits in quotes")),
        "ISODate" | "Date" => {
            let instant = match arguments {
                [] => Some(RealClock.wall_ms().to_string()),
                [ms] if pattern!("^-?[0-9]+$").is_match(ms) => Some(ms.clone()),
                _ => instant(name, only),
            };
            let instant = instant.ok_or_else(|| takes("a date like '2026-01-31' or '2026-01-31T12:00:00Z'"))?;
            Ok(format!(r#"{{"$date":{instant}}}"#))
        }
        "NumberInt" | "NumberLong" | "Int32" | "Long" => {
            number(only).filter(|json| !json.contains(['.', 'e', 'E'])).ok_or_else(|| takes("a whole number"))
        }
        "NumberDecimal" | "Decimal128" | "Double" => number(only).ok_or_else(|| takes("a number")),
        "RegExp" => match texts.as_slice() {
            _ if arguments.iter().any(|json| !json.starts_with('"')) => Err(takes("a pattern and flags in quotes")),
            [source] => Ok(RegularExpression::new(source, "")?.to_json()),
            [source, flags] => Ok(RegularExpression::new(source, flags)?.to_json()),
            _ => Err(takes("a pattern and flags in quotes")),
        },
        _ if name.starts_with("db.") => Err(format!("write only what stands between the brackets of {name}()")),
        _ => Err(format!(
            "{name}() is not supported: use ObjectId, UUID, ISODate, Date, RegExp, NumberInt, NumberLong or NumberDecimal"
        )),
    }
}

fn uuid(text: &str) -> Option<String> {
    let text = text.to_lowercase();
    let groups = pattern!("^([0-9a-f]{8})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{4})-?([0-9a-f]{12})$");
    let (_, groups) = groups.captures(&text)?.extract::<5>();
    Some(quote(&groups.join("-")))
}

/// Completes a date to RFC 3339. The node checks the calendar.
fn instant(constructor: &str, text: &str) -> Option<String> {
    let parts = pattern!(
        r"^([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[T ]([0-9]{2}:[0-9]{2})(:[0-9]{2}(?:\.[0-9]+)?)?(Z|([+-][0-9]{2}):?([0-9]{2}))?)?$"
    )
    .captures(text)?;
    let or = |index: usize, default: &'static str| parts.get(index).map_or(default, |part| part.as_str());
    let zone = match group(&parts, 4) {
        // `ISODate` means UTC, but `Date` the zone of the machine.
        "" if constructor == "Date" && parts.get(2).is_some() => return None,
        "" | "Z" => "Z".into(),
        _ => format!("{}:{}", group(&parts, 5), group(&parts, 6)),
    };
    Some(format!("\"{}T{}{}{zone}\"", group(&parts, 1), or(2, "00:00"), or(3, ":00")))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::input::{projection, sort_order};

    /// The examples of one kind: what is typed, and the result.
    fn examples(kind: &str) -> Vec<(String, String)> {
        let all = include_str!("../../../tests/notations/mongosh.json");
        serde_json::from_str::<BTreeMap<String, _>>(all).unwrap().remove(kind).unwrap()
    }

    #[test]
    fn values_become_json() {
        for (typed, json) in examples("values") {
            assert_eq!(to_json(&typed), Ok(json), "{typed}");
        }
        assert_eq!(sequence_to_json("{a: '}'} {b: 2}\n").unwrap(), "{\"a\":\"}\"}\n{\"b\":2}");
    }

    #[test]
    fn mistakes_are_named() {
        for (typed, part) in examples("mistakes") {
            let why = to_json(&typed).unwrap_err();
            assert!(why.contains(&part), "{typed}: {why}");
        }
        assert!(to_json(&"[".repeat(100_000)).unwrap_err().contains("nested more than"));
    }

    #[test]
    fn sorts_and_projections_become_lists_of_fields() {
        for (typed, expected) in examples("sorts") {
            let order = sort_order::parse_fields(&typed).map(|fields| sort_order::format_fields(&fields));
            assert_eq!(order.as_deref().unwrap_or("refused"), expected, "{typed}");
        }
        for (typed, expected) in examples("projections") {
            let fields = projection::parse(&typed)
                .map(|fields| format!("only [{}] without [{}]", fields.only.join(","), fields.without.join(",")));
            assert_eq!(fields.as_deref().unwrap_or("refused"), expected, "{typed}");
        }
    }
}
