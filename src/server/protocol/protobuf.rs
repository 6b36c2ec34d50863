//! Goes through the fields of an encoded message without decoding them, and without allocating.

use prost::encoding::{WireType, decode_key, decode_varint};

/// A field of a message.
pub(crate) struct Field<'m> {
    pub(crate) number: u32,
    /// The bytes of a string, a message or a packed list; `None` for a number.
    pub(crate) content: Option<&'m [u8]>,
    /// The field as it is encoded, with its key.
    pub(crate) encoded: &'m [u8],
}

/// The fields of a message, up to the first malformed one, at which a decoder stops, too.
pub(crate) fn fields(mut message: &[u8]) -> impl Iterator<Item = Field<'_>> {
    std::iter::from_fn(move || {
        let mut rest = message;
        let (number, wire_type) = decode_key(&mut rest).ok()?;
        let length = match wire_type {
            WireType::Varint => decode_varint(&mut rest).map(|_| 0).ok()?,
            WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
            WireType::ThirtyTwoBit => 4,
            WireType::SixtyFourBit => 8,
            // A decoder skips a group and goes on, so the fields after it must be seen.
            WireType::StartGroup | WireType::EndGroup => 0,
        };
        let content = rest.split_off(..length)?;
        let encoded = message.split_off(..message.len() - rest.len())?;
        Some(Field { number, content: (wire_type == WireType::LengthDelimited).then_some(content), encoded })
    })
}
