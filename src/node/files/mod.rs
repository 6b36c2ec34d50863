//! The files of a node as a whole: [which keys they need](inventory), the [rotation](keys) of those keys, and the
//! [rewrite] of all files, which is the last step of both a rotation and an erasure.

pub(crate) mod inventory;
pub(crate) mod keys;
pub(crate) mod rewrite;
