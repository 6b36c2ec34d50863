//! Exact numbers: JSON allows any number of digits, `serde_json` keeps 64 bits, and meshstore rounds nothing.
//!
//! * [`decimal`] parses, compares, adds and multiplies numbers of arbitrary precision.
//! * [`tokens`] finds the numbers in a JSON text.
//! * [`placeholder`] carries numbers that `serde_json` would change through a `serde_json::Value`.
//! * [`digits`] detects such numbers. It also preserves them in schemas, whose released fields, such as `minimum`, are
//!   of type `serde_json::Number` and so cannot hold a placeholder object.
//! * [`finite`] refuses infinities and NaN, which `serde_json` would write as `null`.
//!
//! Documents stay text, and need none of this.

pub mod decimal;
pub mod digits;
pub mod finite;
pub mod placeholder;
pub mod tokens;
