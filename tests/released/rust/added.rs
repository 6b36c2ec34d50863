//! The exports that the other programs do not name. Append a line for each new path, and one for each new type that can be
//! matched exhaustively. Never change or remove a line.
//!
//! ```text
//! use meshstore::client::Point as _;
//! const _: fn(&meshstore::client::Point) = |x| match x { meshstore::client::Point{x: _, y: _, } => () };
//! ```
#![allow(warnings)]
use meshstore::operations::policy as _;
use meshstore::operations::storage as _;
