//! Stored backups: where they are kept and under which names, for whom they are encrypted, how long they are kept, and the
//! schedule by which a cluster makes them.
//!
//! A node makes a backup as one file ([`node::backup`](meshstore_node::backup)), and [`node::recover`](meshstore_node::recover)
//! makes a cluster from it. This module is in between. A [`Location`] (`place` in the settings) is a directory or a prefix in an S3
//! bucket. In it a backup is `NAME.backup`, with its [`Description`] in `NAME.json`, which is written last. So a backup is listed
//! only if it is complete, and listing backups reads little. A backup is read once from front to end, wherever it is: restoring
//! needs space only for the new data.
//!
//! Documents with a limited retention are archived there, too, before they are deleted ([`archive`], [`DocumentExpiry`]).
//!
//! The name of a backup has its time, its revision and its cluster. No file *in* a location refers to any other path.
//! So somebody who can write there cannot make others read or delete anything elsewhere.

pub mod archive;
mod bucket;
mod choice;
mod description;
mod document_retention;
mod encryption;
mod location;
mod remote;
mod retention;
mod schedule;
mod source;
mod upload;

pub(crate) use self::document_retention::start_age_marks;
pub use self::{
    archive::Archives,
    description::{Description, Name},
    document_retention::DocumentExpiry,
    encryption::{Key, Recipients, Sealing},
    location::Location,
    retention::{Keep, expendable, expendable_at},
    schedule::{Backups, Schedule},
    source::{BackupSource, OnProgress, find, is_directory, open},
    upload::upload,
};
