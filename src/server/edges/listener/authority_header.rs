//! Accepts clients that were given a list of nodes in gRPC's own form, `ipv4:10.0.0.1:7401,10.0.0.2:7401`.
//!
//! Most of them send the whole list as the name of the server that they call (`:authority`). It is not a valid name, and the
//! HTTP/2 library refuses such a call before any of our code sees it. So the incoming bytes are changed: after a comma in that
//! field, each colon and bracket becomes a dot, which keeps the length. Nothing here uses the name. A connection whose first call
//! names a single server is not examined any further, nor is one that does not speak HTTP/2.
//!
//! etcd's Go client 3.5.0 sends `#initially=[...]`, in HPACK's Huffman code. That becomes a name with one character for each byte.
//! It is no longer than the original, so the server's HPACK dynamic table retains at least what the client's does.

use std::{
    io,
    pin::Pin,
    task::{Context, Poll},
};

use meshstore_platform::net::Io;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

/// What an HTTP/2 connection begins with.
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";
const HEADERS: u8 = 1;
const CONTINUATION: u8 = 9;
const END_HEADERS: u8 = 0x4;
const PADDED: u8 = 0x8;
const PRIORITY: u8 = 0x20;
/// The field with the name of the server. Most clients write it out; others send its index in HPACK's static table.
const NAME: &[u8] = b":authority";
const AUTHORITY: usize = 1;
/// Huffman codes (RFC 7541, appendix B). `#` is a byte of ones and four more bits; `+0` begins with the same byte.
const HASH_FIRST_BYTE: u8 = 0xFF;
const HASH_LAST_BITS: u8 = 0xA;
const PLUS_ZERO_LAST_BYTE: u8 = 0x60;
const LETTER_X: u8 = 0xFC;

/// Wraps a client's connection so that its calls may name a list of servers.
pub fn accept_address_lists(connection: Io) -> Io {
    let local = connection.local_address();
    let remote = connection.remote_address();
    let proof = connection.proof().clone();
    Io::new(AuthorityRewriter { connection, frames: Some(FrameParser::default()) }, local, remote).with_proof(proof)
}

struct AuthorityRewriter {
    connection: Io,
    /// `None` once it is known that nothing has to be changed.
    frames: Option<FrameParser>,
}

impl AsyncRead for AuthorityRewriter {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = Pin::new(&mut self.connection).poll_read(cx, buffer);
        if let Some(frames) = &mut self.frames {
            let new = buffer.filled_mut().get_mut(before..).unwrap_or_default();
            new.iter_mut().for_each(|byte| frames.feed(byte));
            if frames.is_done {
                self.frames = None;
            }
        }
        read
    }
}

impl AsyncWrite for AuthorityRewriter {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.connection).poll_write_vectored(cx, parts)
    }

    fn is_write_vectored(&self) -> bool {
        self.connection.is_write_vectored()
    }
}

/// A parser of the frames of a connection.
struct FrameParser {
    state: FrameState,
    fields: HeaderBlock,
    /// Whether a call has named a list.
    has_list: bool,
    /// Whether nothing has to be changed on this connection.
    is_done: bool,
}

enum FrameState {
    /// The rest of the preface.
    Preface(&'static [u8]),
    /// Bytes to skip.
    Skip(usize),
    /// The header of a frame, as far as it was read.
    Head(Vec<u8>),
    /// A frame with header fields: bytes before the fields, bytes left, whether a padding length comes first, and whether it is
    /// the last frame with fields of a call.
    HeaderBlock { before: usize, left: usize, padded: bool, last: bool },
}

impl Default for FrameParser {
    fn default() -> Self {
        Self { state: FrameState::Preface(PREFACE), fields: HeaderBlock::default(), has_list: false, is_done: false }
    }
}

impl FrameParser {
    fn feed(&mut self, byte: &mut u8) {
        match &mut self.state {
            _ if self.is_done => {}
            FrameState::Preface(rest) => self.is_done = rest.split_off_first() != Some(byte),
            FrameState::Skip(left) => *left -= 1,
            FrameState::Head(head) => {
                head.push(*byte);
                if let [a, b, c, kind, flags, ..] = head.as_slice()
                    && head.len() == 9
                {
                    let length = u32::from_be_bytes([0, *a, *b, *c]) as usize;
                    self.state = match *kind {
                        HEADERS | CONTINUATION => {
                            let padded = flags & PADDED != 0;
                            let priority = flags & PRIORITY != 0;
                            let priority = if priority && *kind == HEADERS { 5 } else { 0 };
                            let padded = padded && *kind == HEADERS;
                            let last = flags & END_HEADERS != 0;
                            FrameState::HeaderBlock {
                                before: usize::from(padded) + priority,
                                left: length,
                                padded,
                                last,
                            }
                        }
                        _ => FrameState::Skip(length),
                    };
                }
            }
            FrameState::HeaderBlock { before, left, padded, .. } => {
                *left -= 1;
                match before {
                    0 => self.fields.feed(byte),
                    _ => {
                        if std::mem::take(padded) {
                            self.fields.padding = usize::from(*byte);
                        }
                        *before -= 1;
                    }
                }
            }
        }
        self.step();
    }

    /// Goes to the next part if the current one is at its end.
    fn step(&mut self) {
        match self.state {
            FrameState::Preface([]) | FrameState::Skip(0) => self.state = FrameState::Head(Vec::with_capacity(9)),
            FrameState::HeaderBlock { left, last, .. } if left <= self.fields.padding => {
                self.fields.padding = 0;
                if last {
                    self.has_list |= std::mem::take(&mut self.fields).has_list;
                    self.is_done = !self.has_list;
                }
                self.state = if left == 0 { FrameState::Head(Vec::with_capacity(9)) } else { FrameState::Skip(left) };
            }
            _ => {}
        }
    }
}

/// A parser of HPACK-encoded header fields.
#[derive(Default)]
struct HeaderBlock {
    state: FieldState,
    /// Bytes of padding after the fields.
    padding: usize,
    /// Whether the name of the server is a list.
    has_list: bool,
    coding: Coding,
}

/// The encoding of the header value that is being read.
#[derive(Clone, Copy, Default)]
enum Coding {
    #[default]
    Plain,
    HuffmanStart,
    /// Its first byte is that of `#`.
    HuffmanMaybeHash,
    HuffmanRest,
}

/// What the next byte of the fields belongs to.
#[derive(Clone, Copy, Default)]
enum FieldState {
    #[default]
    Field,
    /// The continuation of a variable-length integer.
    Number {
        value: usize,
        shift: u32,
        meaning: Number,
    },
    NameLength,
    Name {
        bytes_read: usize,
        length: usize,
        may_be_authority: bool,
    },
    ValueLength {
        is_authority: bool,
    },
    Value {
        bytes_left: usize,
        is_authority: bool,
    },
}

#[derive(Clone, Copy)]
enum Number {
    /// Stands for a whole field, or does not matter.
    Ignored,
    /// The index of a name in the table.
    Index,
    NameLength {
        is_uncompressed: bool,
    },
    ValueLength {
        is_authority: bool,
    },
}

impl HeaderBlock {
    fn feed(&mut self, byte: &mut u8) {
        self.state = match self.state {
            // RFC 7541, section 6: an indexed field, a literal to be indexed, a table size update, any other literal.
            FieldState::Field => match *byte {
                field @ 0x80.. => Self::number(field, 0x7F, Number::Ignored),
                field @ 0x40.. => Self::number(field, 0x3F, Number::Index),
                field @ 0x20.. => Self::number(field, 0x1F, Number::Ignored),
                field => Self::number(field, 0x0F, Number::Index),
            },
            FieldState::Number { value, shift, meaning } => {
                let value = value.saturating_add(usize::from(*byte & 0x7F).checked_shl(shift).unwrap_or(usize::MAX));
                if *byte & 0x80 == 0 {
                    Self::after_number(value, meaning)
                } else {
                    FieldState::Number { value, shift: shift.saturating_add(7), meaning }
                }
            }
            FieldState::NameLength => {
                Self::number(*byte, 0x7F, Number::NameLength { is_uncompressed: *byte & 0x80 == 0 })
            }
            FieldState::Name { bytes_read, length, may_be_authority } => {
                let may_be_authority =
                    may_be_authority && NAME.get(bytes_read).is_some_and(|expected| *expected == *byte);
                if bytes_read + 1 == length {
                    FieldState::ValueLength { is_authority: may_be_authority }
                } else {
                    FieldState::Name { bytes_read: bytes_read + 1, length, may_be_authority }
                }
            }
            FieldState::ValueLength { is_authority } => {
                self.coding = if *byte & 0x80 == 0 { Coding::Plain } else { Coding::HuffmanStart };
                Self::number(*byte, 0x7F, Number::ValueLength { is_authority })
            }
            FieldState::Value { bytes_left, is_authority } => {
                if is_authority {
                    self.rewrite(byte);
                }
                if bytes_left == 1 {
                    FieldState::Field
                } else {
                    FieldState::Value { bytes_left: bytes_left - 1, is_authority }
                }
            }
        };
    }

    fn rewrite(&mut self, byte: &mut u8) {
        match self.coding {
            Coding::Plain => {
                self.has_list |= matches!(*byte, b',' | b'#');
                if self.has_list && b"#:/[]".contains(byte) {
                    *byte = b'.';
                }
            }
            Coding::HuffmanStart if *byte == HASH_FIRST_BYTE => self.coding = Coding::HuffmanMaybeHash,
            Coding::HuffmanMaybeHash if *byte >> 4 == HASH_LAST_BITS => {
                *byte = PLUS_ZERO_LAST_BYTE;
                self.has_list = true;
                self.coding = Coding::HuffmanRest;
            }
            Coding::HuffmanRest if self.has_list => *byte = LETTER_X,
            _ => self.coding = Coding::HuffmanRest,
        }
    }

    /// A number that begins in the lowest bits of a byte.
    fn number(byte: u8, bits: u8, meaning: Number) -> FieldState {
        let value = usize::from(byte & bits);
        if byte & bits == bits {
            FieldState::Number { value, shift: 0, meaning }
        } else {
            Self::after_number(value, meaning)
        }
    }

    fn after_number(value: usize, meaning: Number) -> FieldState {
        match meaning {
            Number::Ignored => FieldState::Field,
            Number::Index if value == 0 => FieldState::NameLength,
            Number::Index => FieldState::ValueLength { is_authority: value == AUTHORITY },
            Number::NameLength { .. } if value == 0 => FieldState::ValueLength { is_authority: false },
            Number::NameLength { is_uncompressed } => FieldState::Name {
                bytes_read: 0,
                length: value,
                may_be_authority: is_uncompressed && value == NAME.len(),
            },
            Number::ValueLength { .. } if value == 0 => FieldState::Field,
            Number::ValueLength { is_authority } => FieldState::Value { bytes_left: value, is_authority },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: u8, flags: u8, payload: &[u8]) -> Vec<u8> {
        let length = u32::try_from(payload.len()).unwrap().to_be_bytes();
        [&length[1..], &[kind, flags], &[0, 0, 0, 1], payload].concat()
    }

    fn text(text: &str) -> Vec<u8> {
        std::iter::once(u8::try_from(text.len()).unwrap()).chain(text.bytes()).collect()
    }

    /// Fields as gRPC's core encodes them: names written out, `:method` and `:scheme` from the table, and one field with a long
    /// index.
    fn fields(authority: &str) -> Vec<u8> {
        let written = |name: &str, value: &str| [vec![0x40], text(name), text(value)].concat();
        let path = written(":path", "/a,b:c");
        let note = written("x-note", "a,b:c");
        [path, written(":authority", authority), vec![0x83, 0x86], note, vec![0x7F, 0x80, 0x01], text("a,b:c")].concat()
    }

    fn passed(bytes: &[u8]) -> (Vec<u8>, bool) {
        let mut frames = FrameParser::default();
        let mut bytes = bytes.to_vec();
        bytes.iter_mut().for_each(|byte| frames.feed(byte));
        (bytes, frames.is_done)
    }

    #[test]
    fn an_address_list_is_rewritten_to_a_valid_authority_and_nothing_else_changes() {
        let call = |authority: &str| {
            let padded = [[3, 0, 0, 0, 0, 9].as_slice(), &fields(authority), b"a:b"].concat();
            let call = frame(HEADERS, END_HEADERS | PADDED | PRIORITY, &padded);
            let data = frame(0, 1, b"\x41\x03a,:");
            let settings = frame(4, 0, &[0; 6]);
            [PREFACE, &settings, &call, &data, &call].concat()
        };
        for (list, name) in [
            ("127.0.0.1:7401,127.0.0.1:7402", "127.0.0.1:7401,127.0.0.1.7402"),
            ("[::1]:7401,[::2]:7402", "[::1]:7401,...2..7402"),
            ("#initially=[http://a:1;b:2]", ".initially=.http...a.1;b.2."),
        ] {
            assert_eq!(name.parse::<http::uri::Authority>().unwrap().as_str(), name);
            assert!(list.parse::<http::uri::Authority>().is_err());
            assert_eq!(passed(&call(list)), (call(name), false));
        }
        let one = call("127.0.0.1:7401");
        assert_eq!(passed(&one), (one, true));
    }

    #[test]
    fn an_authority_with_an_indexed_header_name_is_rewritten() {
        let call = |authority: &str| {
            [PREFACE.to_vec(), frame(HEADERS, END_HEADERS, &[vec![0x83, 0x41], text(authority)].concat())].concat()
        };
        assert_eq!(passed(&call("a:1,b:2")), (call("a:1,b.2"), false));
        assert_eq!(passed(&call("a:1")), (call("a:1"), true));
    }

    #[test]
    fn a_compressed_name_is_replaced_only_if_it_begins_with_a_hash() {
        let call = |code: [u8; 3]| {
            [PREFACE.to_vec(), frame(HEADERS, END_HEADERS, &[&[0x41, 0x83], &code[..]].concat())].concat()
        };
        // `#in` becomes `+0X`.
        assert_eq!(passed(&call([0xFF, 0xA3, 0x55])), (call([0xFF, 0x60, 0xFC]), false));
        // `[:`, as an IPv6 address begins.
        assert_eq!(passed(&call([0xFF, 0xDD, 0xCF])), (call([0xFF, 0xDD, 0xCF]), true));
    }

    #[test]
    fn header_fields_may_span_several_frames() {
        let list = fields("a:1,b:2");
        let name = fields("a:1,b.2");
        let split = |fields: &[u8]| {
            let (first, rest) = fields.split_at(20);
            [PREFACE.to_vec(), frame(HEADERS, 0, first), frame(CONTINUATION, END_HEADERS, rest)].concat()
        };
        assert_eq!(passed(&split(&list)), (split(&name), false));
    }

    #[test]
    fn http_1_passes_through_unchanged() {
        let request =
            [b"POST /meshstore.v1.Mesh/".as_slice(), &frame(HEADERS, END_HEADERS, &fields("a:1,b:2"))].concat();
        assert_eq!(passed(&request), (request, true));
    }

    #[test]
    fn random_header_bytes_pass_through_with_the_same_length() {
        let mut seed = 1_u32;
        for _ in 0..2_000 {
            let bytes = (0..200).map(|_| {
                seed = seed.wrapping_mul(1_664_525).wrapping_add(1_013_904_223);
                (seed >> 24) as u8
            });
            let bytes = [PREFACE.to_vec(), frame(HEADERS, END_HEADERS, &bytes.collect::<Vec<u8>>())].concat();
            assert_eq!(passed(&bytes).0.len(), bytes.len());
        }
    }
}
