//! Translates what people type in mongosh into Extended JSON: bare names, single quotes, `/patterns/`, `ISODate(…)`.
//!
//! Only literals are read; nothing is evaluated. JSON passes byte for byte, and numbers keep their digits.
//!
//! The lists and dicts that Python prints differ only in their keywords, so the same parser reads them for the cells of tables.

use meshstore_api::{limits, model::lookalike};
use meshstore_platform::{Clock, clock::RealClock};
use serde_json::value::RawValue;

use crate::{
    Document,
    syntax::{group, is_json, pattern, quote},
};

/// The maximum nesting depth of brackets.
const MAX_DEPTH: usize = 128;
/// The maximum length of a value that is not already JSON, in bytes. Parsing it takes many times that in memory.
pub const MAX_BYTES: usize = 2 * limits::VALUE_BYTES;

/// Converts one value to JSON. Blank text is returned unchanged. Errors: a message with the line and column of the
/// problem.
pub fn to_json(text: &str) -> Result<String, String> {
    if text.trim_ascii().is_empty() || is_json(text) {
        return Ok(text.into());
    }
    let mut parser = Parser::new(text);
    let json = parser.value()?;
    if parser.is_at_end() { Ok(json) } else { Err(parser.expected("the end")) }
}

/// The JSON of a list or dict as Python prints it: `[1, None]`, `{'a': True}`. `None` for any other text.
pub(crate) fn python_to_json(text: &str) -> Option<String> {
    let mut parser = Parser { is_python: true, ..Parser::new(text) };
    parser.value().ok().filter(|_| parser.rest.is_empty())
}

/// An iterator over the documents in a text, which are either concatenated or in an array. It ends after the first
/// error, which gives the line and column of the problem.
pub struct Documents<T> {
    text: T,
    /// How many bytes have been read.
    offset: usize,
    /// The line at that offset.
    line: u64,
    is_in_list: bool,
}

impl<T: AsRef<str>> Documents<T> {
    /// Begins to read a text.
    pub fn new(text: T) -> Self {
        Self { text, offset: 0, line: 1, is_in_list: false }
    }

    fn next_document(&mut self) -> Result<Option<Document>, String> {
        let text = self.text.as_ref();
        let mut parser = Parser::new(text);
        parser.advance(self.offset);
        while parser.eat(if self.is_in_list { ']' } else { '[' }) {
            self.is_in_list = !self.is_in_list;
        }
        if parser.is_at_end() && !self.is_in_list {
            return Ok(None);
        }
        let count_lines = |from: usize, to: usize| text.get(from..to).unwrap_or_default().matches('\n').count() as u64;
        let start = parser.offset();
        let json = parser.document()?;
        if self.is_in_list && !parser.eat(',') && !parser.rest.starts_with(']') {
            return Err(parser.expected("a comma or ]"));
        }
        let line = self.line + count_lines(self.offset, start);
        self.offset = parser.offset();
        self.line = line + count_lines(start, self.offset);
        Ok(Some(Document { line, json }))
    }
}

impl<T: AsRef<str>> Iterator for Documents<T> {
    type Item = Result<Document, String>;

    fn next(&mut self) -> Option<Self::Item> {
        let next = self.next_document().transpose();
        if !matches!(next, Some(Ok(_))) {
            self.offset = self.text.as_ref().len();
            self.is_in_list = false;
        }
        next
    }
}

struct Parser<'t> {
    text: &'t str,
    /// The text from the beginning of the outermost value.
    start: &'t str,
    rest: &'t str,
    depth: usize,
    is_python: bool,
}

impl<'t> Parser<'t> {
    fn new(text: &'t str) -> Self {
        Self { text, start: text, rest: text, depth: 0, is_python: false }
    }

    /// Like [`Self::value`], but JSON passes as it is.
    fn document(&mut self) -> Result<String, String> {
        self.start = self.rest;
        match serde_json::Deserializer::from_str(self.rest).into_iter::<&RawValue>().next() {
            Some(Ok(json)) => Ok(self.advance(json.get().len()).into()),
            _ => self.value(),
        }
    }

    fn value(&mut self) -> Result<String, String> {
        self.skip_space();
        match self.rest.chars().next() {
            Some('{') => Ok(format!("{{{}}}", self.items('{', '}', Self::member)?.join(","))),
            Some('[') => Ok(format!("[{}]", self.items('[', ']', Self::value)?.join(","))),
            Some('"' | '\'') => Ok(quote(&self.string()?)),
            _ if self.is_python => self.python_word(),
            Some('/') => Ok(self.regex()?.to_json()),
            _ => self.word_or_call(),
        }
    }

    /// Parses the comma-separated items between two brackets.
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
            self.check_length()?;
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
            _ if self.is_python => self.word().and_then(number).ok_or_else(|| self.expected("a name"))?,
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
        self.check_length()?;
        unescape(literal.get(1..literal.len() - 1).unwrap_or_default()).map_err(|reason| self.error(&reason))
    }

    fn regex(&mut self) -> Result<RegularExpression, String> {
        let literal = self.take(pattern!(r"^/(\\.|\[(\\.|[^\]\\\n])*\]|[^/\[\\\n])+/[a-z]*"));
        let (source, flags) = literal
            .and_then(|literal| literal.get(1..)?.rsplit_once('/'))
            .ok_or_else(|| self.error("this regular expression has no closing /"))?;
        self.check_length()?;
        RegularExpression::new(source, flags).map_err(|reason| self.error(&reason))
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
        json.map_err(|reason| {
            self.rest = start;
            self.error(&reason)
        })
    }

    fn python_word(&mut self) -> Result<String, String> {
        let json = match self.word().unwrap_or_default() {
            "True" | "np.True_" => Some("true".into()),
            "False" | "np.False_" => Some("false".into()),
            // To pandas, NaN is a missing value.
            "None" | "nan" => Some("null".into()),
            // NumPy's scalars, such as `np.float64(1.5)`.
            word if pattern!(r"^np\.(u?int[0-9]+|float[0-9]+|str_)$").is_match(word) && self.rest.starts_with('(') => {
                self.items('(', ')', Self::value)?.pop()
            }
            word => number(word),
        };
        json.ok_or_else(|| self.expected("a value"))
    }

    fn word(&mut self) -> Option<&'t str> {
        let end = self.rest.find(|char: char| !char.is_alphanumeric() && !"_$.+-".contains(char));
        Some(self.advance(end.unwrap_or(self.rest.len()))).filter(|word| !word.is_empty())
    }

    fn skip_space(&mut self) {
        self.rest = self.rest.trim_start_matches([' ', '\t', '\r', '\n']);
        if self.rest.starts_with('/') {
            self.take(pattern!(r"^([ \t\r\n]|//.*|/\*(?s:.*?)\*/)+"));
        }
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

    fn check_length(&self) -> Result<(), String> {
        match self.start.len() - self.rest.len() {
            ..=MAX_BYTES => Ok(()),
            _ => Err(self.error(&format!("the value is longer than {} MiB", MAX_BYTES >> 20))),
        }
    }

    fn offset(&self) -> usize {
        self.text.len() - self.rest.len()
    }

    fn expected(&self, description: &str) -> String {
        let found = self.rest.chars().next().map(|char| lookalike::described(char).unwrap_or_else(|| char.into()));
        self.error(&format!("expected {description}, found {}", found.as_deref().unwrap_or("the end")))
    }

    fn error(&self, reason: &str) -> String {
        let (before, _) = self.text.split_at(self.offset());
        let line = before.split('\n').count();
        let column = before.chars().rev().take_while(|char| *char != '\n').count() + 1;
        format!("line {line}, column {column}: {reason}")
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
            // The flags `u` and `g` are dropped: patterns always match Unicode, and one match is enough.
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

/// Converts a constructor call, such as `ObjectId(…)`, to JSON. The arguments are already JSON.
fn call(name: &str, arguments: &[String]) -> Result<String, String> {
    let texts: Vec<String> =
        arguments.iter().map(|json| serde_json::from_str(json).unwrap_or_else(|_| json.clone())).collect();
    let argument = if let [text] = texts.as_slice() { text.as_str() } else { "" };
    let usage_error = |description: &str| format!("{name} takes {description}");
    match name {
        "ObjectId" if pattern!("^[0-9a-fA-F]{24}$").is_match(argument) => Ok(quote(&argument.to_lowercase())),
        "ObjectId" => Err(usage_error("24 hexadecimal digits in quotes")),
        "UUID" => uuid(argument).ok_or_else(|| usage_error("32 hexadecimal digits in quotes")),
        "ISODate" | "Date" => {
            let instant = match arguments {
                [] => Some(RealClock.wall_ms().to_string()),
                [ms] if pattern!("^-?[0-9]+$").is_match(ms) => Some(ms.clone()),
                _ => instant(name, argument),
            };
            let instant = instant.ok_or_else(|| usage_error("a date like '2026-01-31' or '2026-01-31T12:00:00Z'"))?;
            Ok(format!(r#"{{"$date":{instant}}}"#))
        }
        "NumberInt" | "NumberLong" | "Int32" | "Long" => {
            number(argument).filter(|json| !json.contains(['.', 'e', 'E'])).ok_or_else(|| usage_error("a whole number"))
        }
        "NumberDecimal" | "Decimal128" | "Double" => number(argument).ok_or_else(|| usage_error("a number")),
        "RegExp" => match texts.as_slice() {
            _ if arguments.iter().any(|json| !json.starts_with('"')) => {
                Err(usage_error("a pattern and flags in quotes"))
            }
            [source] => Ok(RegularExpression::new(source, "")?.to_json()),
            [source, flags] => Ok(RegularExpression::new(source, flags)?.to_json()),
            _ => Err(usage_error("a pattern and flags in quotes")),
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

/// Expands a date to a full RFC 3339 timestamp. The node checks that the date exists.
fn instant(constructor: &str, text: &str) -> Option<String> {
    let parts = pattern!(
        r"^([0-9]{4}-[0-9]{2}-[0-9]{2})(?:[T ]([0-9]{2}:[0-9]{2})(:[0-9]{2}(?:\.[0-9]+)?)?(Z|([+-][0-9]{2}):?([0-9]{2}))?)?$"
    )
    .captures(text)?;
    let or = |index: usize, default: &'static str| parts.get(index).map_or(default, |part| part.as_str());
    let zone = match group(&parts, 4) {
        // Without an offset, `ISODate` means UTC, but `Date` means the machine's local time zone, so it is refused.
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

    /// The examples of one kind: what is typed, and the result.
    fn examples(kind: &str) -> Vec<(String, String)> {
        let all = include_str!("examples.json");
        serde_json::from_str::<BTreeMap<String, _>>(all).unwrap().remove(kind).unwrap()
    }

    #[test]
    fn values_become_json() {
        for (typed, json) in examples("values") {
            assert_eq!(to_json(&typed), Ok(json), "{typed}");
        }
    }

    #[test]
    fn syntax_errors_are_described() {
        for (typed, part) in examples("mistakes") {
            let reason = to_json(&typed).unwrap_err();
            assert!(reason.contains(&part), "{typed}: {reason}");
        }
        assert!(to_json(&"[".repeat(100_000)).unwrap_err().contains("nested more than"));
        assert!(to_json(&format!("[{}]", "1,".repeat(MAX_BYTES))).unwrap_err().contains("longer than 2 MiB"));
    }

    #[test]
    fn documents_keep_their_text_and_line() {
        let expected =
            [Document { line: 1, json: "{\"a\":\n 1.0}".into() }, Document { line: 4, json: r#"{"b":"}"}"#.into() }];
        for text in ["{\"a\":\n 1.0}\n// next\n{b: '}'}\n", "[{\"a\":\n 1.0},\n\n{b: '}'},]"] {
            assert_eq!(Documents::new(text).collect::<Result<Vec<_>, _>>().unwrap(), expected, "{text}");
        }
        assert_eq!(Documents::new(" [ ] ").count(), 0);
        for (text, reason) in [
            ("[{} {}]", "line 1, column 5: expected a comma or ], found {"),
            ("[{},", "line 1, column 5: expected a value, found the end"),
            ("{}\n{a: b} {}", "line 2, column 5: b is not a value: put text in quotes"),
        ] {
            assert_eq!(Documents::new(text).last(), Some(Err(reason.into())), "{text}");
        }
    }
}
