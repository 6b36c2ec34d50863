//! The generated defaults `now` and `random`. Time and randomness are inputs of the request, so this layer stays
//! deterministic.

use meshstore_api::{Error, Result, model::schema::FieldType};
use ring::digest::{SHA256, digest};
use serde_json::Value;

use crate::documents::json::datetime;

/// The length of `2026-12-31`.
const DATE_BYTES: usize = 10;
/// The bits of a UUID that hold its version and variant, and their values in a random (version 4) UUID.
const VERSION_MASK: u128 = 0xF000_C000 << 48;
const VERSION_4: u128 = 0x4000_8000 << 48;

/// The time of a request, and a random number that is never revealed to callers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::documents) struct Stamp {
    pub(in crate::documents) wall_ms: u64,
    pub(in crate::documents) random: u128,
}

impl Stamp {
    /// Unwraps a request's stamp. Errors: `Refused` if the request has none.
    pub(in crate::documents) fn required(stamp: Option<Self>) -> Result<Self> {
        stamp.ok_or_else(|| Error::Refused("the defaults now and random need an actor that is stamped".into()))
    }

    /// The value of the default `now` for a date or datetime field.
    pub(in crate::documents) fn now(self, kind: FieldType) -> Value {
        let mut text = datetime::from_unix_ms(self.wall_ms.cast_signed()).unwrap_or_default();
        if kind == FieldType::Date {
            text.truncate(DATE_BYTES);
        }
        text.into()
    }

    /// The seed for the [`uuid`]s of a field.
    pub(in crate::documents) fn seed(self, field: &str) -> String {
        format!("{:032x}{field}", self.random)
    }
}

/// A UUID of version 4 for a document, which cannot be guessed without the seed. Frozen: stored steps of migrations use it.
pub(in crate::documents) fn uuid(seed: &str, id: &str) -> Value {
    let hash = digest(&SHA256, [seed, "\0", id].concat().as_bytes());
    let bits = hash.as_ref().first_chunk().map_or(0, |bytes| u128::from_be_bytes(*bytes));
    let mut text = format!("{:032x}", bits & !VERSION_MASK | VERSION_4);
    for position in [8, 13, 18, 23] {
        text.insert(position, '-');
    }
    text.into()
}
