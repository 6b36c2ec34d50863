//! Decodes text files in the encodings that editors, Windows and spreadsheets produce. All text file input goes through
//! this module.
//!
//! [`text`] and [`Utf8`] remove a byte order mark and convert UTF-16 to UTF-8. [`Values`] splits a file into JSON values, which
//! may follow each other or be in one array, and finds the line of each.
//!
//! The encoding is never guessed from the contents: bytes that are not valid text are refused, with their line. Binary files
//! are not read through this module.

use std::io::{self, BufRead, Read};

/// The byte order mark. It may precede a text, but is not part of it.
pub const MARK: char = '\u{feff}';

/// Most bytes of the [`beginning`] of a file.
pub const BEGINNING_BYTES: u64 = 16 << 10;

/// Decodes the text of a file. Errors: the bytes are not valid text; for invalid UTF-8 the message names the line.
pub fn text(bytes: Vec<u8>) -> Result<String, String> {
    let mut utf8 = match Encoding::of(&bytes) {
        Encoding::Utf8 { bom_bytes: 0 } => bytes,
        _ => {
            let mut utf8 = Vec::new();
            Utf8::new(bytes.as_slice()).read_to_end(&mut utf8).map_err(|error| error.to_string())?;
            utf8
        }
    };
    if let Err(error) = std::str::from_utf8(&utf8) {
        utf8.truncate(error.valid_up_to());
        return Err(not_utf8(1 + utf8.iter().filter(|byte| **byte == b'\n').count() as u64));
    }
    // Cannot fail, since the bytes were checked above.
    String::from_utf8(utf8).map_err(|error| error.to_string())
}

/// The beginning of a file as text, as far as it can be read. It is enough to [recognise](super::file_kind) the file.
pub fn beginning(from: impl Read) -> String {
    let mut bytes = Vec::new();
    // The reader of the whole file reports any errors.
    let _ = Utf8::new(from).take(BEGINNING_BYTES).read_to_end(&mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// The error message for bytes that are not valid text.
fn not_utf8(line: u64) -> String {
    format!("line {line} is not UTF-8: save the file as UTF-8")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Encoding {
    /// `bom_bytes` is the length of the byte order mark; 0 if there is none.
    Utf8 {
        bom_bytes: usize,
    },
    Utf16 {
        bom_bytes: usize,
        big_endian: bool,
    },
}

impl Encoding {
    /// Detects the encoding from the first bytes. Without a byte order mark, UTF-16 is recognized by its zero bytes: in
    /// UTF-8, no supported format has a zero as its first or second byte.
    fn of(head: &[u8]) -> Self {
        match head {
            [0xef, 0xbb, 0xbf, ..] => Self::Utf8 { bom_bytes: 3 },
            [0xff, 0xfe, ..] => Self::Utf16 { bom_bytes: 2, big_endian: false },
            [0xfe, 0xff, ..] => Self::Utf16 { bom_bytes: 2, big_endian: true },
            [1..=0xff, 0, 1..=0xff, 0, ..] => Self::Utf16 { bom_bytes: 0, big_endian: false },
            [0, 1..=0xff, 0, 1..=0xff, ..] => Self::Utf16 { bom_bytes: 0, big_endian: true },
            _ => Self::Utf8 { bom_bytes: 0 },
        }
    }
}

/// Converts a text to UTF-8 without a byte order mark while it is read. Text that is already in UTF-8 passes unchanged, even if
/// it is invalid.
pub struct Utf8<R> {
    from: R,
    encoding: Option<Encoding>,
    /// Converted bytes. The first `consumed` of them have been returned.
    decoded: Vec<u8>,
    consumed: usize,
    /// Bytes of an incomplete UTF-16 character.
    incomplete: Vec<u8>,
}

impl<R: Read> Utf8<R> {
    /// Converts the text from this reader.
    pub fn new(from: R) -> Self {
        Self { from, encoding: None, decoded: Vec::new(), consumed: 0, incomplete: Vec::new() }
    }

    fn detect_encoding(&mut self) -> io::Result<Encoding> {
        let mut head = Vec::new();
        self.from.by_ref().take(4).read_to_end(&mut head)?;
        let encoding = Encoding::of(&head);
        let (Encoding::Utf8 { bom_bytes } | Encoding::Utf16 { bom_bytes, .. }) = encoding;
        head.drain(..bom_bytes);
        match encoding {
            Encoding::Utf8 { .. } => self.decoded = head,
            Encoding::Utf16 { .. } => self.incomplete = head,
        }
        self.encoding = Some(encoding);
        Ok(encoding)
    }

    /// Reads until at least one character is complete, or the file ends.
    fn decode(&mut self, big_endian: bool) -> io::Result<()> {
        let malformed = |problem: &str| io::Error::new(io::ErrorKind::InvalidData, format!("its UTF-16 {problem}"));
        self.decoded = Vec::new();
        self.consumed = 0;
        let mut buffer = [0; 8 << 10];
        while self.decoded.is_empty() {
            let read = self.from.read(&mut buffer)?;
            self.incomplete.extend(buffer.iter().take(read));
            let (pairs, rest) = self.incomplete.as_chunks::<2>();
            let mut units: Vec<u16> = pairs
                .iter()
                .map(|pair| if big_endian { u16::from_be_bytes(*pair) } else { u16::from_le_bytes(*pair) })
                .collect();
            // The second half of this surrogate pair comes with the next bytes.
            let ends_in_high_surrogate = read > 0 && units.last().is_some_and(|unit| (0xd800..0xdc00).contains(unit));
            let mut rest = rest.to_vec();
            if ends_in_high_surrogate && let Some(pair) = pairs.last() {
                units.pop();
                rest = [pair.as_slice(), &rest].concat();
            }
            let text: Result<String, _> = char::decode_utf16(units).collect();
            self.decoded = text.map_err(|_| malformed("has an incomplete character"))?.into_bytes();
            self.incomplete = rest;
            if read == 0 {
                return if self.incomplete.is_empty() { Ok(()) } else { Err(malformed("ends within a character")) };
            }
        }
        Ok(())
    }
}

impl<R: Read> Read for Utf8<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let encoding = match self.encoding {
            Some(encoding) => encoding,
            None => self.detect_encoding()?,
        };
        if self.consumed == self.decoded.len() {
            match encoding {
                Encoding::Utf8 { .. } => return self.from.read(buffer),
                Encoding::Utf16 { big_endian, .. } => self.decode(big_endian)?,
            }
        }
        let read = self.decoded.get(self.consumed..).unwrap_or_default().read(buffer)?;
        self.consumed += read;
        Ok(read)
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
    File(#[from] io::Error),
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
    /// Splits the text from this reader into values of at most `max_bytes` bytes.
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
        let text = std::str::from_utf8(&self.text).map_err(|error| {
            let before = self.text.iter().take(error.valid_up_to()).filter(|byte| **byte == b'\n').count() as u64;
            let problem = "is not UTF-8: save the file as UTF-8".into();
            Unreadable::Wrong { line: line + before, what: problem }
        })?;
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
        for saved in [
            original.into(),
            marked.clone().into_bytes(),
            utf16(&marked, false),
            utf16(&marked, true),
            utf16(original, false),
            utf16(original, true),
        ] {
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
        assert!(text(vec![0xff, 0xfe, b'a', 0, b'b']).unwrap_err().contains("ends within a character"));
        assert!(text(vec![0xff, 0xfe, 0, 0xdc, b'b', 0]).unwrap_err().contains("an incomplete character"));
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
