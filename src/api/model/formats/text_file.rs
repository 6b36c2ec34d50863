//! Turns the bytes of a file into text. All text file input goes through this module; binary files do not.
//!
//! [`Utf8`] decodes a stream, and [`text`] a whole file. [`Values`] splits a file into JSON values, which may follow each other or be
//! in one array, and finds the line of each.
//!
//! The encoding is what a byte order mark says, or else what the user has named, or else UTF-8. It is never guessed from the
//! contents, and nothing is replaced: bytes that are not text in that encoding are refused, with their line.

use std::{
    io::{self, BufRead, BufReader, Cursor, Read},
    str::FromStr,
};

use encoding_rs::{Decoder, DecoderResult, UTF_8};

/// The byte order mark. It may precede a text, but is not part of it.
pub const MARK: char = '\u{feff}';

/// Most bytes of the [`beginning`] of a file.
pub const BEGINNING_BYTES: u64 = 16 << 10;

/// Most bytes of text that are decoded at a time.
const PIECE_BYTES: usize = 8 << 10;

/// An encoding of the WHATWG Encoding Standard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Encoding(&'static encoding_rs::Encoding);

impl FromStr for Encoding {
    type Err = &'static str;

    fn from_str(name: &str) -> Result<Self, Self::Err> {
        encoding_rs::Encoding::for_label_no_replacement(name.as_bytes())
            .map(Self)
            .ok_or("must be an encoding, such as windows-1252, windows-1250, macintosh, shift_jis, gbk or utf-16le")
    }
}

/// Decodes a file in UTF-8, or with a byte order mark. Errors: the bytes are not text; the message names the line.
pub fn text(bytes: Vec<u8>) -> Result<String, String> {
    Utf8::new(bytes.as_slice()).into_text(bytes.len())
}

/// The beginning of a file as text, as far as it can be read. It is enough to [recognise](super::file_kind) the file.
pub fn beginning(from: impl Read) -> String {
    let mut bytes = Vec::new();
    // The reader of the whole file reports any errors.
    let _ = from.take(BEGINNING_BYTES).read_to_end(&mut bytes);
    UTF_8.decode(&bytes).0.into_owned()
}

/// Converts a text to UTF-8 without a byte order mark while it is read. An error for invalid bytes converts to
/// [`Unreadable::Wrong`].
pub struct Utf8<R> {
    from: BufReader<R>,
    decoder: Decoder,
    /// The option with which the user can name the encoding, if there is one.
    option: Option<&'static str>,
    decoded: Cursor<String>,
    /// The line in which the next piece begins.
    line: u64,
    is_finished: bool,
}

impl<R: Read> Utf8<R> {
    /// Converts a text in UTF-8, or with a byte order mark.
    pub fn new(from: R) -> Self {
        Self {
            from: BufReader::new(from),
            decoder: UTF_8.new_decoder(),
            option: None,
            decoded: Cursor::default(),
            line: 1,
            is_finished: false,
        }
    }

    /// Like [`new`](Self::new), for a user who can name the `encoding` with `option`. Errors then refer to that option.
    pub fn with_option(from: R, option: &'static str, encoding: Option<Encoding>) -> Self {
        let decoder = encoding.map_or(UTF_8, |encoding| encoding.0).new_decoder();
        Self { decoder, option: Some(option), ..Self::new(from) }
    }

    /// Reads the whole text, of about `expected_bytes`. Errors: as for [`text`].
    pub fn into_text(mut self, expected_bytes: usize) -> Result<String, String> {
        let mut text = String::with_capacity(expected_bytes);
        match self.read_to_string(&mut text).map_err(Unreadable::from) {
            Ok(_) => Ok(text),
            Err(Unreadable::Wrong { line, what }) => Err(format!("line {line} {what}")),
            Err(Unreadable::File(error)) => Err(error.to_string()),
        }
    }

    fn decode_piece(&mut self) -> io::Result<()> {
        let bytes = self.from.fill_buf()?;
        let is_last = bytes.is_empty();
        let mut piece = String::with_capacity(PIECE_BYTES);
        let (result, read) = self.decoder.decode_to_string_without_replacement(bytes, &mut piece, is_last);
        self.from.consume(read);
        self.is_finished = is_last;
        // UTF-16 without a byte order mark can be valid UTF-8, with a zero next to each letter.
        if self.line == 1 && piece.lines().next().is_some_and(|line| line.contains('\0')) {
            return Err(self.refusal());
        }
        self.line += piece.matches('\n').count() as u64;
        if let DecoderResult::Malformed(..) = result {
            return Err(self.refusal());
        }
        self.decoded = Cursor::new(piece);
        Ok(())
    }

    fn refusal(&self) -> io::Error {
        let alternative = self.option.map(|option| format!(", or name its encoding with {option}")).unwrap_or_default();
        let what = format!("is not {}: save the file as UTF-8{alternative}", self.decoder.encoding().name());
        io::Error::new(io::ErrorKind::InvalidData, Unreadable::Wrong { line: self.line, what })
    }
}

impl<R: Read> Read for Utf8<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.decoded.fill_buf()?.is_empty() && !self.is_finished {
            self.decode_piece()?;
        }
        self.decoded.read(buffer)
    }
}

/// Splits a file into JSON values. They may follow each other, usually one on each line, or be in one array.
pub struct Values<R> {
    from: R,
    /// The current line.
    line: u64,
    /// The maximum length of a value in bytes.
    max_bytes: usize,
    state: State,
    text: Vec<u8>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    /// Nothing has been read yet.
    Begin,
    Lines,
    /// In an array, where the next value may start.
    Array,
    /// In an array after a value, where a comma must come first.
    AfterElement,
    /// After the end of the array.
    End,
}

/// The reason why a value could not be read.
#[derive(Debug, thiserror::Error)]
pub enum Unreadable {
    /// The file is malformed.
    #[error("line {line}: {what}")]
    Wrong {
        /// The line, from 1.
        line: u64,
        /// What is wrong.
        what: String,
    },
    /// The file cannot be read.
    #[error(transparent)]
    File(io::Error),
}

impl From<io::Error> for Unreadable {
    fn from(error: io::Error) -> Self {
        error.downcast().unwrap_or_else(Self::File)
    }
}

/// The state of the scanner within a value.
#[derive(Default)]
struct Scanner {
    depth: u32,
    in_string: bool,
    escaped: bool,
    /// The last character that was not white space.
    last: u8,
}

/// Where a value ends, relative to the byte that was scanned last.
enum ValueEnd {
    BeforeByte,
    AfterByte,
}

impl Scanner {
    /// Scans the next byte. Returns `None` while the value continues.
    fn advance(&mut self, byte: u8, state: State) -> Option<ValueEnd> {
        let previous = self.last;
        if !byte.is_ascii_whitespace() {
            self.last = byte;
        }
        if self.in_string {
            match byte {
                // JSON strings contain no line breaks, so the value is malformed. It ends here, and its parser will report the
                // mistake in this line.
                b'\n' => return Some(ValueEnd::BeforeByte),
                _ if self.escaped => self.escaped = false,
                b'\\' => self.escaped = true,
                b'"' => {
                    self.in_string = false;
                    return (self.depth == 0).then_some(ValueEnd::AfterByte);
                }
                _ => {}
            }
            return None;
        }
        match byte {
            b'"' => self.in_string = true,
            // An object cannot start here without a comma. So the current value is incomplete, and the next one begins.
            b'{' if self.depth > 0 && !matches!(previous, b'{' | b'[' | b',' | b':') => {
                return Some(ValueEnd::BeforeByte);
            }
            b'{' | b'[' => self.depth += 1,
            b']' if self.depth == 0 => return Some(ValueEnd::BeforeByte),
            b'}' | b']' => {
                self.depth = self.depth.saturating_sub(1);
                return (self.depth == 0).then_some(ValueEnd::AfterByte);
            }
            b',' if self.depth == 0 && state == State::Array => return Some(ValueEnd::BeforeByte),
            b'\n' if self.depth == 0 => return Some(ValueEnd::BeforeByte),
            _ => {}
        }
        None
    }
}

impl<R: BufRead> Values<R> {
    /// Splits the [decoded](Utf8) text from this reader into values of at most `max_bytes` bytes.
    pub fn new(from: R, max_bytes: usize) -> Self {
        Self { from, line: 1, max_bytes, state: State::Begin, text: Vec::new() }
    }

    /// The next value, and the line in which it begins; `None` after the last.
    pub fn next_value(&mut self) -> Result<Option<(u64, &str)>, Unreadable> {
        if !self.skip_to_value()? {
            return Ok(None);
        }
        let line = self.line;
        self.read_value()?;
        // Cannot fail for decoded text, since values end at ASCII characters.
        let text = std::str::from_utf8(&self.text).map_err(io::Error::other)?;
        Ok(Some((line, text.trim_end())))
    }

    /// Skips to the beginning of the next value. Returns false if there is none.
    fn skip_to_value(&mut self) -> Result<bool, Unreadable> {
        loop {
            let Some(byte) = self.from.fill_buf()?.first().copied() else {
                return match self.state {
                    State::Array | State::AfterElement => Err(self.malformed("the file ends before its array does")),
                    _ => Ok(false),
                };
            };
            match (byte, self.state) {
                (b'\n', _) => self.line += 1,
                (byte, _) if byte.is_ascii_whitespace() => {}
                (b'[', State::Begin) => self.state = State::Array,
                (_, State::Begin) => self.state = State::Lines,
                (b']', State::Array | State::AfterElement) => self.state = State::End,
                (b',', State::AfterElement) => self.state = State::Array,
                (b',', State::Lines) => {
                    return Err(self.malformed("a comma may only stand between values of an array, in [ and ]"));
                }
                (_, State::AfterElement) => return Err(self.malformed("a comma is missing before this value")),
                (_, State::End) => return Err(self.malformed("there is text after the end of the array")),
                (_, State::Lines | State::Array) => return Ok(true),
            }
            if self.state != State::Lines || byte.is_ascii_whitespace() {
                self.from.consume(1);
            }
        }
    }

    /// Reads the value that begins here into `text`.
    fn read_value(&mut self) -> Result<(), Unreadable> {
        self.text.clear();
        let mut scanner = Scanner::default();
        let first_line = self.line;
        loop {
            let buffer = self.from.fill_buf()?;
            if buffer.is_empty() {
                break;
            }
            let end = buffer.iter().enumerate().find_map(|(at, byte)| match scanner.advance(*byte, self.state)? {
                ValueEnd::BeforeByte => Some(at),
                ValueEnd::AfterByte => Some(at + 1),
            });
            let part = buffer.get(..end.unwrap_or(buffer.len())).unwrap_or_default();
            self.line += part.iter().filter(|byte| **byte == b'\n').count() as u64;
            self.text.extend_from_slice(part);
            let read = part.len();
            self.from.consume(read);
            if self.text.len() > self.max_bytes {
                let problem = format!("has more than {} bytes, the limit for a value", self.max_bytes);
                return Err(Unreadable::Wrong { line: first_line, what: problem });
            }
            if end.is_some() {
                break;
            }
        }
        if self.text.is_empty() {
            return Err(self.malformed("expected a value"));
        }
        if self.state == State::Array {
            self.state = State::AfterElement;
        }
        Ok(())
    }

    fn malformed(&self, problem: &str) -> Unreadable {
        Unreadable::Wrong { line: self.line, what: problem.into() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn utf16(text: &str, big_endian: bool) -> Vec<u8> {
        text.encode_utf16().flat_map(|unit| if big_endian { unit.to_be_bytes() } else { unit.to_le_bytes() }).collect()
    }

    #[test]
    fn a_text_decodes_equally_from_each_encoding() {
        let original = "{\"name\": \"Åsa 🎈\"}\r\n";
        let marked = format!("{MARK}{original}");
        for saved in [original.into(), marked.clone().into_bytes(), utf16(&marked, false), utf16(&marked, true)] {
            assert_eq!(text(saved).unwrap(), original);
        }
        assert_eq!(text(vec![]).unwrap(), "");
        assert_eq!(text(utf16(&format!("{MARK}"), false)).unwrap(), "");
    }

    #[test]
    fn a_character_may_span_two_reads() {
        /// Returns one byte at a time.
        struct Slow(Vec<u8>);
        impl Read for Slow {
            fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
                match (buffer.first_mut(), self.0.is_empty()) {
                    (Some(first), false) => *first = self.0.remove(0),
                    _ => return Ok(0),
                }
                Ok(1)
            }
        }
        let mut read = String::new();
        Utf8::new(Slow(utf16("\u{feff}a🎈é", true))).read_to_string(&mut read).unwrap();
        assert_eq!(read, "a🎈é");
    }

    #[test]
    fn invalid_utf8_and_utf16_are_refused() {
        assert_eq!(text(b"a\nb\nM\xfcller\n".to_vec()).unwrap_err(), "line 3 is not UTF-8: save the file as UTF-8");
        let late = [b"a\n".repeat(20_000).as_slice(), b"\xb3"].concat();
        assert!(text(late).unwrap_err().starts_with("line 20001 is not UTF-8"));
        for broken in [vec![0xff, 0xfe, b'a', 0, b'b'], vec![0xff, 0xfe, 0, 0xdc, b'b', 0]] {
            assert!(text(broken).unwrap_err().starts_with("line 1 is not UTF-16LE"));
        }
        for big_endian in [false, true] {
            assert!(text(utf16("name\nAda\n", big_endian)).unwrap_err().starts_with("line 1 is not UTF-8"));
        }
    }

    #[test]
    fn a_named_encoding_applies_unless_there_is_a_byte_order_mark() {
        let read = |bytes: &[u8], name: Option<&str>| {
            Utf8::with_option(bytes, "--encoding", name.map(|name| name.parse().unwrap())).into_text(0)
        };
        assert_eq!(read(b"Wis\xb3a", Some("windows-1250")).unwrap(), "Wisła");
        assert_eq!(read("\u{feff}Wisła".as_bytes(), Some("windows-1250")).unwrap(), "Wisła");
        assert_eq!(read(&utf16("Wisła", false), Some("utf-16le")).unwrap(), "Wisła");
        assert!(read(b"Wis\xb3a", None).unwrap_err().ends_with("or name its encoding with --encoding"));
        assert!(read(b"a\n\x81 ", Some("shift_jis")).unwrap_err().starts_with("line 2 is not Shift_JIS"));
    }

    fn values(text: &str) -> Result<Vec<(u64, String)>, Unreadable> {
        // With a small buffer, so that values are spread over several reads.
        let mut read = Values::new(io::BufReader::with_capacity(3, text.as_bytes()), 40);
        let mut all = Vec::new();
        while let Some((line, text)) = read.next_value()? {
            all.push((line, text.to_owned()));
        }
        Ok(all)
    }

    #[test]
    fn values_are_read_from_lines_or_from_an_array() {
        let first = "{\"a\":[1,{\"b\":\"}\\\"\"}]}";
        let second = "{\n  \"c\": 2\n}";
        for (text, lines) in [
            (format!("{first}\n{second}\n"), (1, 2)),
            (format!("\r\n{first}\r\n\r\n  \r\n{second}"), (2, 5)),
            (format!("{first}{second}"), (1, 1)),
            (format!("[{first},{second}]"), (1, 1)),
            (format!(" [\n  {first},\n  {second}\n]\n\n"), (2, 3)),
        ] {
            assert_eq!(values(&text).unwrap(), [(lines.0, first.to_owned()), (lines.1, second.to_owned())], "{text}");
        }
        assert_eq!(values("[1, \"a,]\", null]").unwrap().len(), 3);
        for empty in ["", "\r\n \n", "[]", "[ \n]\n"] {
            assert_eq!(values(empty).unwrap(), [], "{empty:?}");
        }
    }

    #[test]
    fn a_truncated_value_does_not_consume_the_next_line() {
        assert_eq!(values("{\"a\":1\n{\"b\":2}\n").unwrap(), [(1, "{\"a\":1".into()), (2, "{\"b\":2}".into())]);
        assert_eq!(values("{\"a\":\"x\n{\"b\":2}\n").unwrap(), [(1, "{\"a\":\"x".into()), (2, "{\"b\":2}".into())]);
    }

    #[test]
    fn a_malformed_list_is_refused_with_its_line_number() {
        for (text, expected) in [
            ("{}\n,{}", "line 2: a comma may only"),
            ("{}\n]", "line 2: expected a value"),
            ("[\n,{}]", "line 2: expected a value"),
            ("[{}\n{}]", "line 2: a comma is missing"),
            ("[{}]\n{}", "line 2: there is text after"),
            ("[{},\n{}\n", "line 3: the file ends before"),
            ("\n\"0123456789012345678901234567890123456789\"", "line 2: has more than 40 bytes"),
        ] {
            let message = values(text).unwrap_err().to_string();
            assert!(message.starts_with(expected), "{text}: {message}");
        }
    }
}
