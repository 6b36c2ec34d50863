//! Macros for plain conversions: a type's fields or variants are listed once, and both directions are generated.
//!
//! ```text
//! convert_struct!(IndexSpec <=> DocumentIndex {
//!     name,                   the same name and type in the model and in `v1`
//!     filter = filter_json,   another name on the wire
//!     fields via list,        another type on the wire; the module `list` converts it
//! });
//! ```
//!
//! Both structs are destructured without `..`, so a field that is missing from the list does not compile.

/// `From` in both directions. For a field with `via module`, both call `module::convert`.
macro_rules! convert_struct {
    ($model:ident <=> $wire:ident { $($field:ident $(= $wire_field:ident)? $(via $via:ident)?),* $(,)? }) => {
        impl From<$model> for v1::$wire {
            fn from($model { $($field),* }: $model) -> Self {
                $($(let $field = $via::convert($field);)?)*
                Self { $($($wire_field:)? $field),* }
            }
        }

        impl From<v1::$wire> for $model {
            fn from(v1::$wire { $($($wire_field:)? $field),* }: v1::$wire) -> Self {
                $($(let $field = $via::convert($field);)?)*
                Self { $($field),* }
            }
        }
    };
}

/// `From` to the wire, and `TryFrom` back. For a field with `via module`, they call `module::convert` and `module::try_convert`.
/// Fields are checked in the order of the list. `without` names an optional field that only the message has.
macro_rules! try_convert_struct {
    (
        $model:ident <=> $wire:ident { $($field:ident $(= $wire_field:ident)? $(via $via:ident)?),* $(,)? }
        $(without $unset:ident)?
    ) => {
        impl From<$model> for v1::$wire {
            fn from($model { $($field),* }: $model) -> Self {
                $($(let $field = $via::convert($field);)?)*
                Self { $($($wire_field:)? $field,)* $($unset: None)? }
            }
        }

        impl TryFrom<v1::$wire> for $model {
            type Error = crate::Error;

            fn try_from(v1::$wire { $($($wire_field:)? $field,)* $($unset: _)? }: v1::$wire) -> crate::Result<Self> {
                $($(let $field = $via::try_convert(stringify!($field), $field)?;)?)*
                Ok(Self { $($field),* })
            }
        }
    };
}

/// For enums whose variants have the same names on both sides: `From` to the wire, and `from_wire` back. `without` names
/// a variant that only the wire has.
macro_rules! convert_enum {
    ($model:ident <=> $wire:ty { $($variant:ident),* $(,)? } $(without $other:ident)?) => {
        impl From<$model> for $wire {
            fn from(value: $model) -> Self {
                match value {
                    $($model::$variant => Self::$variant,)*
                }
            }
        }

        impl $model {
            /// `None` if the number is unknown, or means "unspecified".
            fn from_wire(number: i32) -> Option<Self> {
                match <$wire>::try_from(number).ok()? {
                    $(<$wire>::$variant => Some(Self::$variant),)*
                    <$wire>::Unspecified $(| <$wire>::$other)? => None,
                }
            }
        }
    };
}

/// Implements [`ReadResponse`](super::ReadResponse). The closure fills all fields but the header from a `$body`.
macro_rules! read_response {
    ($response:ident, $body:ty, |$pattern:pat_param| Self { $($fields:tt)* }) => {
        impl crate::proto::ReadResponse for v1::$response {
            type Body = $body;

            fn with_header(header: v1::ReadHeader, $pattern: $body) -> Self {
                Self { header: Some(header), $($fields)* }
            }
        }
    };
}

/// Converts in both directions between a `Page<$item>` and a response that has the items in the field `$items`.
/// `$decode` defaults to [`decode_page`](super::decode_page).
macro_rules! convert_page {
    ($response:ident, $items:ident, $item:ty) => {
        convert_page!($response, $items, $item, decode_page);
    };
    ($response:ident, $items:ident, $item:ty, $decode:ident) => {
        read_response!($response, crate::model::mesh::Page<$item>, |page| Self {
            $items: crate::proto::convert::list::convert(page.items),
            next_cursor: page.next_cursor
        });

        impl TryFrom<v1::$response> for crate::model::mesh::Page<$item> {
            type Error = crate::Error;

            fn try_from(response: v1::$response) -> crate::Result<Self> {
                crate::proto::convert::$decode(response.header, response.$items, response.next_cursor)
            }
        }
    };
}

/// A repeated field, converted item by item.
pub mod list {
    use crate::{Error, Result};

    /// Converts each item of a list.
    pub fn convert<A, B: From<A>>(items: Vec<A>) -> Vec<B> {
        items.into_iter().map(B::from).collect()
    }

    /// Converts each item of a list, or fails with the first error.
    pub fn try_convert<A, B: TryFrom<A, Error: Into<Error>>>(_field: &str, items: Vec<A>) -> Result<Vec<B>> {
        items.into_iter().map(|item| B::try_from(item).map_err(Into::into)).collect()
    }
}

/// A field that is optional on both sides.
pub(super) mod optional {
    use crate::{Error, Result};

    pub(crate) fn convert<A, B: From<A>>(value: Option<A>) -> Option<B> {
        value.map(B::from)
    }

    pub(crate) fn try_convert<A, B: TryFrom<A, Error: Into<Error>>>(
        _field: &str,
        value: Option<A>,
    ) -> Result<Option<B>> {
        value.map(B::try_from).transpose().map_err(Into::into)
    }
}

/// A nested message that every server sends. If it is missing, the error is `Unexpected`.
pub(super) mod present {
    use crate::{Error, Result, proto::convert::expected};

    pub(crate) fn convert<A, B: From<A>>(value: A) -> Option<B> {
        Some(value.into())
    }

    pub(crate) fn try_convert<A, B: TryFrom<A, Error: Into<Error>>>(field: &str, value: Option<A>) -> Result<B> {
        B::try_from(expected(field, value)?).map_err(Into::into)
    }
}
