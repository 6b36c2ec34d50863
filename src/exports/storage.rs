//! The released paths of `meshstore_store`. They are internal, so this list does not grow.

pub use meshstore_store::{
    Archive, Backup, Built, Checkpoint, EngineKind, Incoming, NamedWorker, Options, Pair, Pairs, Prepared,
    ReceiveError, Received, Replaced, Replacement, Rewrite, RewriteProgress, Snapshot, SnapshotReader, Store,
    StoreStatus, View, ViewError, holds_data, set_aside,
};

pub use crate::storage::integrity as audit;

pub mod codec {
    pub use meshstore_store::codec::{
        DecodeError, Envelope, HEADER_BYTES, Kind, decode, decode_payload, decode_shared, encode, encode_payload, kind,
        open, open_any, payload_len, seal, seal_into, seal_parts, sealed_len,
    };
}

pub mod encryption {
    pub use meshstore_store::encryption::{
        ENCRYPTED, FileKey, KEY_HEADER_BYTES, create, decrypted, master_key_of, open, require_key,
    };
}

pub mod engine {
    pub use meshstore_store::engine::{Engine, PAGE_BYTES, Page, Pair, ROOM_BYTES};
}

pub mod file {
    pub use meshstore_store::file::{
        CHUNK_BYTES, Chunks, Encoder, FileKind, Header, Reader, SortedFile, Writer, decode_front,
    };
}

pub mod integrity {
    pub use meshstore_store::integrity::{Audit, Auditor};
}

pub mod memtable {
    pub use meshstore_store::memtable::{Memtable, Scan, ScanBack};
}
