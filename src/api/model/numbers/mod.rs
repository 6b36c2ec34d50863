//! Exact numbers: JSON allows any number of digits, `serde_json` keeps 64 bits, and meshstore rounds nothing.
//!
//! * [`decimal`] parses, compares, adds and multiplies numbers of arbitrary precision.
//! * [`tokens`] finds the numbers in a JSON text.
//! * [`digits`] tells whether `serde_json` would change a number, and carries such numbers through typed values.
//! * [`finite`] refuses infinities and NaN, which `serde_json` would write as `null`.
//!
//! Documents stay text. Where JSON must become a `serde_json::Value`, a number that would change is replaced by a placeholder.
//! Its form depends on what happens to the value:
//!
//! | used for | placeholder | because |
//! |---|---|---|
//! | schemas and migrations ([`digits::Digits`]) | another number | typed fields, such as `minimum`, take only numbers |
//! | the registry (`domain/registry/exact.rs`) | an object with the digits | values are compared without a lookup table |
//! | output of commands (`cli/output/digits.rs`) | a marked string | it must also survive YAML and tables |

pub mod decimal;
pub mod digits;
pub mod finite;
pub mod tokens;
