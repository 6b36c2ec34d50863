//! Encrypted files. The keys are those of [`meshstore_platform::encryption`].
//!
//! An encrypted file begins with a *key header*: an envelope with the id of a master key, and the file's wrapped data
//! key. Runs, bases and maps continue in encrypted [pages], a layer beneath their own format. The log encrypts each
//! entry, since it is written in pieces of any size, each of which must be durable. A file without that header is
//! plain, so both kinds can coexist.
//!
//! The header has a checksum that needs no key. So a missing key is never mistaken for damage, nor damage for a missing key.

mod pages;

use std::path::Path;

use meshstore_api::error::Fault;
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
    encryption::{DataKey, KeyId, Keyring, WrappedKey},
};

use self::pages::{PageReader, PageWriter};
use crate::codec::{self, Kind};

/// The length of a key header.
pub const KEY_HEADER_BYTES: usize = codec::HEADER_BYTES + size_of::<KeyId>() + WrappedKey::BYTES;
/// The flag of an envelope whose payload is encrypted.
pub const ENCRYPTED: u8 = 1;
/// A key header is a file header of this version. Releases without encryption therefore ask for an upgrade instead of
/// treating the file as damaged.
const KEY_HEADER_VERSION: u8 = 2;

/// The key of an encrypted file.
pub struct FileKey {
    /// The master key that wraps it.
    pub master: KeyId,
    /// The key itself.
    pub data: DataKey,
}

impl FileKey {
    /// Makes a key for a new file, and writes its key header; `None` if this disk does not encrypt.
    pub fn write_new(disk: &dyn Disk, file: &dyn File, path: &Path) -> Result<Option<Self>, Fault> {
        let Some((data, wrapped)) = disk.keyring().map_or(Ok(None), Keyring::new_data_key)? else { return Ok(None) };
        let mut header = Vec::new();
        codec::seal_parts(
            &mut header,
            Kind::FileHeader,
            KEY_HEADER_VERSION,
            ENCRYPTED,
            &[&wrapped.master.0, &wrapped.bytes],
        );
        file.write_all_at(&header, 0).map_err(|error| Fault::io("writing", path, &error))?;
        Ok(Some(Self { master: wrapped.master, data }))
    }

    /// The key of a file; `None` if it is plain. Errors: the keyring lacks its master key, which does not count as damage.
    pub fn read(keyring: Option<&Keyring>, file: &dyn File, path: &Path) -> Result<Option<Self>, Fault> {
        let Some(wrapped) = read_header(file, path)? else { return Ok(None) };
        let data = require_key(keyring, wrapped.master, path)?.unwrap_key(&wrapped);
        let data = data.ok_or_else(|| Fault::damaged(path, 0, "its data key was altered"))?;
        Ok(Some(Self { master: wrapped.master, data }))
    }
}

fn read_header(file: &dyn File, path: &Path) -> Result<Option<WrappedKey>, Fault> {
    let mut header_bytes = [0; KEY_HEADER_BYTES];
    file.read_at(&mut header_bytes, 0).map_err(|error| Fault::io("reading", path, &error))?;
    // A damaged key header is not a valid beginning of a plain file either, so the reader of that format reports it.
    let header = codec::open(&header_bytes, Kind::FileHeader, KEY_HEADER_VERSION)
        .ok()
        .filter(|header| header.flags == ENCRYPTED);
    let parts = header.and_then(|header| header.payload.split_first_chunk());
    Ok(parts.map(|(master, bytes)| WrappedKey { master: KeyId(*master), bytes: bytes.to_vec() }))
}

/// The master key that a file needs; `None` if it is plain.
pub fn master_key_of(file: &dyn File, path: &Path) -> Result<Option<KeyId>, Fault> {
    Ok(read_header(file, path)?.map(|wrapped| wrapped.master))
}

/// Checks that there is a keyring with the master key of the file at `path`.
pub fn require_key<'k>(keyring: Option<&'k Keyring>, master: KeyId, path: &Path) -> Result<&'k Keyring, Fault> {
    let problem = match keyring {
        Some(keyring) if keyring.ids().contains(&master) => return Ok(keyring),
        Some(keyring) => {
            let ids: Vec<String> = keyring.ids().iter().map(ToString::to_string).collect();
            format!("{} has only {}: add the missing key there", keyring.source(), ids.join(", "))
        }
        None => "no key is given: name it under [encryption] in cluster.toml, or with --key-file where a command has that option".into(),
    };
    Err(Fault::new(format!("{} is encrypted with the key {master}, but {problem}", path.display())))
}

/// Creates a file that is encrypted if the disk has a key for that. It must be written front to back, and its one `sync` completes it.
pub fn create(disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>, Fault> {
    let file = disk.open(path, OpenMode::Create).map_err(|error| Fault::io("creating", path, &error))?;
    // If the empty file cannot be removed either, the next start does that.
    let key = FileKey::write_new(disk, &*file, path).inspect_err(|_| drop(disk.remove_file(path)))?;
    Ok(match key {
        Some(key) => Box::new(PageWriter::new(file, key.data)),
        None => file,
    })
}

/// Gives access to the plaintext of a file that [`create`] made, whether or not it is encrypted. Errors: those of
/// [`FileKey::read`].
pub fn decrypted(disk: &dyn Disk, file: Box<dyn File>, path: &Path) -> Result<Box<dyn File>, Fault> {
    Ok(match FileKey::read(disk.keyring(), &*file, path)? {
        Some(key) => Box::new(PageReader { file, key: key.data }),
        None => file,
    })
}

/// Opens a file that `create` made, for reading.
pub fn open(disk: &dyn Disk, path: &Path) -> Result<Box<dyn File>, Fault> {
    decrypted(disk, disk.open(path, OpenMode::Read).map_err(|error| Fault::io("opening", path, &error))?, path)
}
