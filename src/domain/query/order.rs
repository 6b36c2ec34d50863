//! Order-preserving (memcomparable) encoding of fields, for sort keys and index keys.
//!
//! ```text
//! null < false < true < numbers < texts < lists < objects        (descending: the other way round)     < missing
//! ```
//!
//! Lists are equal to each other in this order, and so are objects. No encoding is a prefix of another, so encodings can be
//! concatenated. Long values are truncated for indexes: that preserves the order, but different values may become equal. The
//! encoding is frozen, as it is stored in index entries.

use meshstore_api::model::key;

use super::{Document, Field, decimal::Decimal, value::Value};

/// The encoding of null.
pub const NULL: u8 = 0x10;
const FALSE: u8 = 0x20;
const TRUE: u8 = 0x21;
const NUMBER: u8 = 0x30;
const TEXT: u8 = 0x40;
const LIST: u8 = 0x50;
const OBJECT: u8 = 0x60;
/// Sorts after all others, ascending and descending.
const MISSING: u8 = 0xFF;

/// How many bytes of a text, or digits of a number, go into an index entry. A part of the stored format: changing it means
/// rebuilding all indexes.
pub const INDEXED_LENGTH: usize = 256;

const NEGATIVE: u8 = 1;
const ZERO: u8 = 2;
const POSITIVE: u8 = 3;
/// Initial buffer capacity for each encoded field.
const TYPICAL_FIELD_BYTES: usize = 32;
/// Exponents up to this size take one byte.
const MAX_SHORT_EXPONENT: i64 = 100;

/// A sort field.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct By {
    /// The field.
    pub field: Field,
    /// Whether the greatest value comes first.
    pub descending: bool,
}

/// Encodes the sort fields of a document. With `max_length`, texts are truncated to this many bytes and numbers to this
/// many digits. Also returns whether any field was truncated.
pub fn key(document: &Document<'_>, by: &[By], max_length: Option<usize>) -> (Vec<u8>, bool) {
    let mut bytes = Vec::with_capacity(by.len() * TYPICAL_FIELD_BYTES);
    let mut truncated = false;
    for By { field, descending } in by {
        truncated |= append(field.value_in(document).as_ref(), *descending, max_length, &mut bytes);
    }
    (bytes, truncated)
}

/// Encodes one field. Also returns whether it was truncated.
pub fn component(value: Option<&Value<'_>>, descending: bool, max_length: Option<usize>) -> (Vec<u8>, bool) {
    let mut bytes = Vec::with_capacity(TYPICAL_FIELD_BYTES);
    let truncated = append(value, descending, max_length, &mut bytes);
    (bytes, truncated)
}

/// Appends the encoding of a field. Returns whether it was truncated.
fn append(value: Option<&Value<'_>>, descending: bool, max_length: Option<usize>, into: &mut Vec<u8>) -> bool {
    let Some(value) = value else {
        into.push(MISSING);
        return false;
    };
    let begin = into.len();
    let truncated = encode(value, max_length, into);
    if descending {
        invert(into, begin);
    }
    truncated
}

/// A field's value, as far as an index entry holds it.
#[derive(Clone, Debug)]
pub enum IndexedValue {
    /// The record lacks the field.
    Missing,
    /// The complete value.
    Whole(Value<'static>),
    /// The entry does not hold the whole value: it is a list or an object, or may have been truncated.
    InPart,
}

/// Decodes an index entry: the fields that [`key()`] has encoded and truncated after [`INDEXED_LENGTH`]. `None` if it is malformed.
pub fn decode_entry(entry: &[u8], by: &[By]) -> Option<Vec<IndexedValue>> {
    let mut decoder = Decoder { rest: entry.iter(), inverted: false };
    by.iter().map(|by| decoder.next(by.descending)).collect()
}

/// Like [`decode_entry`], but decodes only the leading fields `by`, replacing the contents of `values`. Returns the
/// part of the entry that encodes them.
pub(crate) fn decode_fields<'e>(entry: &'e [u8], by: &[By], values: &mut Vec<IndexedValue>) -> Option<&'e [u8]> {
    let mut decoder = Decoder { rest: entry.iter(), inverted: false };
    values.clear();
    for by in by {
        values.push(decoder.next(by.descending)?);
    }
    entry.get(..entry.len() - decoder.rest.len())
}

/// Decodes the fields of an index entry, one after the other.
struct Decoder<'e> {
    rest: std::slice::Iter<'e, u8>,
    inverted: bool,
}

impl Decoder<'_> {
    fn next(&mut self, descending: bool) -> Option<IndexedValue> {
        if self.rest.as_slice().first() == Some(&MISSING) {
            return self.rest.next().map(|_| IndexedValue::Missing);
        }
        self.inverted = descending;
        let (value, length) = match self.byte()? {
            NULL => (Value::Null, 0),
            FALSE => (Value::Bool(false), 0),
            TRUE => (Value::Bool(true), 0),
            NUMBER => {
                let number = self.number()?;
                let length = number.significand().len();
                (Value::Number(number), length)
            }
            TEXT => {
                let text = self.text()?;
                let length = text.len();
                (Value::Text(text.into()), length)
            }
            LIST | OBJECT => return Some(IndexedValue::InPart),
            _ => return None,
        };
        Some(if length < INDEXED_LENGTH { IndexedValue::Whole(value) } else { IndexedValue::InPart })
    }

    fn byte(&mut self) -> Option<u8> {
        self.rest.next().map(|byte| if self.inverted { !byte } else { *byte })
    }

    fn text(&mut self) -> Option<Vec<u8>> {
        let mut text = Vec::with_capacity(self.rest.len());
        loop {
            let byte = self.byte()?;
            // The byte after a zero distinguishes an escaped zero from the terminator.
            if byte == 0 && self.byte()? == 1 {
                return Some(text);
            }
            text.push(byte);
        }
    }

    fn number(&mut self) -> Option<Decimal> {
        let negative = match self.byte()? {
            ZERO => return Some(Decimal::ZERO),
            sign => sign == NEGATIVE,
        };
        self.inverted ^= negative;
        let exponent = match self.byte()? {
            0 => self.long_exponent()?.wrapping_add(i64::MIN),
            u8::MAX => self.long_exponent()?,
            exponent => i64::from(exponent) - 128,
        };
        let mut digits = Vec::new();
        loop {
            match self.byte()? {
                0 => return Some(Decimal::from_parts(negative, exponent, digits)),
                digit => digits.push(digit - 1),
            }
        }
    }

    fn long_exponent(&mut self) -> Option<i64> {
        let mut bytes = [0; 8];
        for byte in &mut bytes {
            *byte = self.byte()?;
        }
        Some(i64::from_be_bytes(bytes))
    }
}

/// The common prefix of all encoded texts that begin with `text`. If `text` is truncated to `max_length` bytes, other texts
/// share the prefix, too.
pub fn text_prefix(text: &[u8], descending: bool, max_length: usize) -> Vec<u8> {
    let mut bytes = vec![TEXT];
    key::escape(&mut bytes, text.get(..max_length).unwrap_or(text));
    // The text continues, so the end marker is removed.
    bytes.truncate(bytes.len() - 2);
    directed(bytes, descending)
}

/// The lowest and the highest first byte with which values of this type are encoded; `None` for types without an order.
pub fn type_bounds(value: &Value<'_>) -> Option<(u8, u8)> {
    match value {
        Value::Bool(_) => Some((FALSE, TRUE)),
        Value::Number(_) => Some((NUMBER, NUMBER)),
        Value::Text(_) => Some((TEXT, TEXT)),
        Value::Null | Value::List(_) | Value::Object(_) => None,
    }
}

/// Inverts the bytes if the order is descending.
pub fn directed(mut bytes: Vec<u8>, descending: bool) -> Vec<u8> {
    if descending {
        invert(&mut bytes, 0);
    }
    bytes
}

/// Inverts the bytes from `begin` on.
fn invert(bytes: &mut [u8], begin: usize) {
    bytes.iter_mut().skip(begin).for_each(|byte| *byte = !*byte);
}

/// Appends the ascending encoding of a value. Returns whether it was truncated.
pub(crate) fn encode(value: &Value<'_>, max_length: Option<usize>, into: &mut Vec<u8>) -> bool {
    match value {
        Value::Null => into.push(NULL),
        Value::Bool(false) => into.push(FALSE),
        Value::Bool(true) => into.push(TRUE),
        Value::Number(number) => {
            into.push(NUMBER);
            return encode_number(number, max_length, into);
        }
        Value::Text(text) => {
            into.push(TEXT);
            let prefix = max_length.and_then(|max_length| text.get(..max_length)).unwrap_or(text);
            key::escape(into, prefix);
            return prefix.len() < text.len();
        }
        Value::List(_) => into.push(LIST),
        Value::Object(_) => into.push(OBJECT),
    }
    false
}

/// Appends sign, exponent and digits. Returns whether the digits were truncated.
fn encode_number(number: &Decimal, max_length: Option<usize>, into: &mut Vec<u8>) -> bool {
    let digits = number.significand();
    if digits.is_empty() {
        into.push(ZERO);
        return false;
    }
    into.push(if number.is_negative() { NEGATIVE } else { POSITIVE });
    let begin = into.len();
    match number.exponent() {
        exponent if exponent < -MAX_SHORT_EXPONENT => {
            into.push(0);
            into.extend_from_slice(&exponent.wrapping_sub(i64::MIN).to_be_bytes());
        }
        exponent if exponent > MAX_SHORT_EXPONENT => {
            into.push(u8::MAX);
            into.extend_from_slice(&exponent.to_be_bytes());
        }
        // 28 to 228.
        exponent => into.push(u8::try_from(128 + exponent).unwrap_or(128)),
    }
    let prefix = max_length.and_then(|max_length| digits.get(..max_length)).unwrap_or(digits);
    into.extend(prefix.iter().map(|digit| digit + 1));
    into.push(0);
    if number.is_negative() {
        // Among negative numbers the one with greater digits is less.
        invert(into, begin);
    }
    prefix.len() < digits.len()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn encoded(text: &str, descending: bool, max_length: Option<usize>) -> Vec<u8> {
        component(Some(&Value::read(text).unwrap()), descending, max_length).0
    }

    const ASCENDING: [&str; 30] = [
        "null",
        "false",
        "true",
        "-1e400",
        "-1e101",
        "-1e99",
        "-12",
        "-1.5",
        "-1",
        "-0.1",
        "-1e-400",
        "0",
        "1e-400",
        "1e-102",
        "0.1",
        "0.11",
        "1",
        "1.5",
        "2",
        "10",
        "9007199254740992",
        "9007199254740993",
        "1e101",
        "1e400",
        "\"\"",
        "\"\\u0000\"",
        "\"a\"",
        "\"aa\"",
        "\"b\"",
        "[]",
    ];

    #[test]
    fn the_encoding_preserves_the_order_of_values() {
        for (low, high) in ASCENDING.iter().zip(ASCENDING.iter().skip(1)) {
            assert!(encoded(low, false, None) < encoded(high, false, None), "{low} {high}");
            assert!(encoded(low, true, None) > encoded(high, true, None), "{low} {high}");
            for descending in [false, true] {
                assert!(encoded(high, descending, None) < component(None, descending, None).0);
            }
        }
        assert_eq!(encoded("1.0", false, None), encoded("1", false, None));
        assert!(encoded("[]", false, None) < encoded("{}", false, None));
    }

    #[test]
    fn untruncated_fields_decode_from_an_entry() {
        let by = |descending| By { field: Field::Key, descending };
        let entry = |texts: &[(&str, bool)]| -> Vec<u8> {
            let encode_field = |(text, descending): &(&str, bool)| {
                component(Value::read(text).as_ref(), *descending, Some(INDEXED_LENGTH)).0
            };
            texts.iter().flat_map(encode_field).collect()
        };
        for text in ASCENDING {
            for descending in [false, true] {
                // An empty text is no value, so the second field is missing.
                let entry = entry(&[(text, descending), ("", descending), (text, !descending)]);
                let decoded = decode_entry(&entry, &[by(descending), by(descending), by(!descending)]).unwrap();
                let value = Value::read(text).unwrap();
                let is_value = |decoded: &IndexedValue| match decoded {
                    IndexedValue::Whole(decoded) => decoded.equals(&value),
                    IndexedValue::InPart => !value.is_scalar(),
                    IndexedValue::Missing => false,
                };
                assert!(
                    is_value(&decoded[0]) && matches!(decoded[1], IndexedValue::Missing) && is_value(&decoded[2]),
                    "{text} {decoded:?}"
                );
            }
        }
        for (length, is_whole) in [(INDEXED_LENGTH - 1, true), (INDEXED_LENGTH, false), (INDEXED_LENGTH + 1, false)] {
            for text in [format!("\"{}\"", "a".repeat(length)), "7".repeat(length)] {
                let decoded = decode_entry(&entry(&[(&text, false)]), &[by(false)]).unwrap();
                assert_eq!(matches!(decoded[0], IndexedValue::Whole(_)), is_whole, "{length}");
            }
        }
        assert!(decode_entry(&[], &[by(false)]).is_none() && decode_entry(&[TEXT, b'a'], &[by(false)]).is_none());
    }

    #[test]
    fn an_index_has_exactly_these_bytes() {
        assert_eq!(encoded("-1.5", false, None), [0x30, 1, !129, !2, !6, !0]);
        assert_eq!(encoded("1e200", false, None), [0x30, 3, 255, 0, 0, 0, 0, 0, 0, 0, 201, 2, 0]);
        assert_eq!(encoded("\"a\\u0000\"", false, None), [0x40, b'a', 0, 0xFF, 0, 1]);
        assert_eq!(encoded("true", true, None), [!0x21]);
        assert_eq!(component(None, true, None).0, [0xFF]);
    }

    #[test]
    fn truncation_preserves_order() {
        assert_eq!(
            component(Some(&Value::read("\"abcd\"").unwrap()), false, Some(3)),
            (encoded("\"abc\"", false, None), true)
        );
        assert_eq!(
            component(Some(&Value::read("1234").unwrap()), false, Some(3)),
            (encoded("1230", false, None), true)
        );
        assert!(!component(Some(&Value::read("123").unwrap()), false, Some(3)).1);
    }

    proptest! {
        #[test]
        fn no_encoding_is_the_beginning_of_another(a in "[\\x00-\\x02a]{0,4}", b in "[\\x00-\\x02a]{0,4}", m in -20i64..20, n in -20i64..20) {
            let text = |text: &str| serde_json::to_string(text).unwrap();
            for (left, right) in [(text(&a), text(&b)), (m.to_string(), n.to_string()), (format!("{m}e-1"), n.to_string())] {
                let one = encoded(&left, false, None);
                let other = encoded(&right, false, None);
                prop_assert_eq!(one.starts_with(&other), one == other);
            }
            prop_assert_eq!(encoded(&text(&a), false, None).cmp(&encoded(&text(&b), false, None)), a.cmp(&b));
            prop_assert!(encoded(&text(&a), false, Some(2)).cmp(&encoded(&text(&b), false, Some(2))) != a.cmp(&b).reverse() || a == b);
        }
    }
}
