//! The released paths of `meshstore_server::backup`. They are internal, so this list does not grow.

pub use meshstore_server::backup::{
    Archives, BackupSource, Backups, Description, DocumentExpiry, Keep, Key, Location, Name, Named, OnProgress, Place,
    Recipients, Retirement, Schedule, Sealing, Told, expendable, find, find_of_cluster, is_directory, make, open,
    upload,
};

pub mod archive {
    pub use meshstore_server::backup::archive::{Archives, Of, Series, documents};
}
