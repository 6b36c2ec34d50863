//! Encryption of backups, as age files: for some public keys, and readable with the private key of any of them.
//!
//! The node that makes backups needs public keys only, so somebody who breaks into it cannot read old backups.

use std::{
    io::{
        Read, Seek, SeekFrom, Write, {self},
    },
    mem,
    path::Path,
    sync::{Arc, Mutex, PoisonError},
};

use age::{DecryptError, Decryptor, Encryptor, IdentityFile, pq, stream, x25519};
use bytes::Bytes;
use meshstore_api::{
    error::{Fault, is_corruption},
    model::settings_file,
};
use meshstore_platform::{
    Disk,
    disk::{File, OpenMode},
};

use super::remote::{ReadOnly, ReadOnlyFile, fill};

/// The beginning of every age file.
const AGE: &[u8] = b"age-encryption.org/";
/// The beginning of an ASCII-armored age file.
const ARMORED_AGE: &[u8] = b"-----BEGIN AGE ENCRYPTED FILE-----";

/// The public keys for which backups are encrypted; if there are none, backups are not encrypted.
#[derive(Clone, Default)]
pub struct Recipients(Vec<(String, Recipient)>);

type Recipient = Arc<dyn age::Recipient + Send + Sync>;

impl Recipients {
    /// Parses public keys as `age-keygen` prints them (`age1...`).
    ///
    /// Errors: one is invalid; keys of the two kinds are mixed.
    pub fn parse<'a>(keys: impl IntoIterator<Item = &'a String>) -> Result<Self, Fault> {
        let parse = |key: &String| {
            let recipient = parse(key);
            let recipient = recipient.ok_or_else(|| {
                Fault::new(format!("{key:?} is not a public key (age1...); `age-keygen` creates one"))
            })?;
            Ok((key.clone(), recipient))
        };
        let recipients = Self(keys.into_iter().map(parse).collect::<Result<_, Fault>>()?);
        if !recipients.0.is_empty() {
            recipients.encryptor()?;
        }
        Ok(recipients)
    }

    /// The keys, as they were given.
    pub fn names(&self) -> Vec<String> {
        self.0.iter().map(|(name, _)| name.clone()).collect()
    }

    fn encryptor(&self) -> Result<Encryptor, Fault> {
        let keys = self.0.iter().map(|(_, key)| &**key as &dyn age::Recipient);
        Encryptor::with_recipients(keys).map_err(|error| Fault::new(format!("cannot encrypt for these keys: {error}")))
    }
}

#[expect(deprecated, reason = "it is the kind of key that people have; the other kind is taken as well")]
fn parse(key: &str) -> Option<Recipient> {
    let classic = key.parse::<x25519::Recipient>().map(|key| Arc::new(key) as Recipient);
    classic.or_else(|_| key.parse::<pq::Recipient>().map(|key| Arc::new(key) as Recipient)).ok()
}

/// Encrypts a backup while it is written.
pub struct Sealing {
    out: OutputBuffer,
    /// `None`: the bytes are not encrypted.
    writer: Option<stream::StreamWriter<OutputBuffer>>,
}

/// The output of the writer, until it is taken.
#[derive(Clone, Default)]
struct OutputBuffer(Arc<Mutex<Vec<u8>>>);

impl OutputBuffer {
    fn take(&self) -> Bytes {
        mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner)).into()
    }
}

impl Write for OutputBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

impl Sealing {
    /// Begins to encrypt for these recipients. If there are none, the bytes stay as they are.
    pub fn begin(recipients: &Recipients) -> Result<Self, Fault> {
        let out = OutputBuffer::default();
        let writer = match recipients.0.is_empty() {
            true => None,
            false => Some(recipients.encryptor()?.wrap_output(out.clone()).map_err(|error| encryption_fault(&error))?),
        };
        Ok(Self { out, writer })
    }

    /// Encrypts the next bytes. Returns what has to be written.
    pub fn push(&mut self, bytes: Bytes) -> Result<Bytes, Fault> {
        let Some(writer) = &mut self.writer else { return Ok(bytes) };
        writer.write_all(&bytes).map_err(|error| encryption_fault(&error))?;
        Ok(self.out.take())
    }

    /// Ends the file. Returns what still has to be written.
    pub fn finish(self) -> Result<Bytes, Fault> {
        if let Some(writer) = self.writer {
            writer.finish().map_err(|error| encryption_fault(&error))?;
        }
        Ok(self.out.take())
    }
}

fn encryption_fault(error: &io::Error) -> Fault {
    Fault::bug(format!("encrypting in memory failed: {error}"))
}

/// Private keys, which open what was encrypted for any of them.
pub struct Key(Vec<Box<dyn age::Identity + Send + Sync>>);

impl Key {
    /// Reads the private keys in a file. Errors: it cannot be read, or there are none in it.
    pub fn read(disk: &Arc<dyn Disk>, path: &Path) -> Result<Self, Fault> {
        let failed = |error| Fault::io("reading", path, &error);
        let file = disk.open(path, OpenMode::Read).map_err(failed)?;
        let length = usize::try_from(file.len().map_err(failed)?).unwrap_or(usize::MAX);
        let mut head = vec![0; length.min(settings_file::MAX_BYTES + 1)];
        file.read_at(&mut head, 0).map_err(failed)?;
        Self::parse(&settings_file::read(head.as_slice()).map_err(failed)?, path)
    }

    /// Reads the text of a file as `age-keygen` writes it. `path` is for messages.
    ///
    /// Errors: there is no key in it; it has a passphrase.
    pub fn parse(text: &[u8], path: &Path) -> Result<Self, Fault> {
        let path = path.display();
        if text.starts_with(AGE) || text.starts_with(ARMORED_AGE) {
            return Err(Fault::new(format!(
                "{path} is encrypted with a passphrase, which meshstore does not ask for: decrypt it with `age --decrypt FILE`"
            )));
        }
        let keys = IdentityFile::from_buffer(text).map_err(|error| Fault::new(format!("{path}: {error}")))?;
        let keys = keys.into_identities().map_err(|error| Fault::new(format!("{path}: {error}")))?;
        if keys.is_empty() {
            return Err(Fault::new(format!("{path} contains no private key (AGE-SECRET-KEY-...)")));
        }
        Ok(Self(keys))
    }
}

/// Opens a file, and decrypts it if it is encrypted.
///
/// Errors: it is encrypted, and there is no key, or none that opens it.
pub(super) fn open(file: Box<dyn File>, path: &Path, key: Option<&Key>) -> Result<Box<dyn File>, Fault> {
    let mut magic = [0; AGE.len()];
    let read = file.read_at(&mut magic, 0).map_err(|error| Fault::io("reading", path, &error))?;
    if read < magic.len() || magic != AGE {
        return Ok(file);
    }
    let path = path.display();
    let Some(Key(keys)) = key else {
        let problem = "is encrypted: name the file that holds its private key with --identity";
        return Err(Fault::new(format!("{path} {problem}")));
    };
    let length = file.len().map_err(|error| Fault::new(format!("looking into {path}: {error}")))?;
    let unreadable = |error: &io::Error| match is_corruption(error) {
        true => Fault::damage(format!("{path} is damaged, or cut short: {error}")),
        false => Fault::new(format!("reading {path}: {error}")),
    };
    let opened = Decryptor::new_buffered(io::BufReader::new(FileCursor { file, position: 0, length }));
    let opened = opened.and_then(|sealed| sealed.decrypt(keys.iter().map(|key| &**key as &dyn age::Identity)));
    let mut reader = opened.map_err(|error| match error {
        DecryptError::NoMatchingKeys => {
            Fault::new(format!("{path} is encrypted for another key, so this one cannot open it"))
        }
        DecryptError::UnknownFormat => {
            Fault::new(format!("{path} is encrypted in a way that this program does not support"))
        }
        DecryptError::Io(error) => unreadable(&error),
        error => Fault::damage(format!("{path} is damaged: {error}")),
    })?;
    // Seeking to the end also proves that the file is not truncated.
    let length = reader.seek(SeekFrom::End(0)).and_then(|length| reader.rewind().map(|()| length));
    let length = length.map_err(|error| unreadable(&error))?;
    Ok(Box::new(ReadOnlyFile(DecryptedFile { cursor: Mutex::new(PlaintextCursor { reader, position: 0 }), length })))
}

/// A file with a position, for [`Read`] and [`Seek`].
struct FileCursor {
    file: Box<dyn File>,
    position: u64,
    length: u64,
}

impl Read for FileCursor {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.file.read_at(buffer, self.position)?;
        self.position += read as u64;
        Ok(read)
    }
}

impl Seek for FileCursor {
    fn seek(&mut self, to: SeekFrom) -> io::Result<u64> {
        let position = match to {
            SeekFrom::Start(position) => Some(position),
            SeekFrom::End(delta) => self.length.checked_add_signed(delta),
            SeekFrom::Current(delta) => self.position.checked_add_signed(delta),
        };
        self.position =
            position.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "before the beginning of the file"))?;
        Ok(self.position)
    }
}

/// The decrypted content of a file.
struct DecryptedFile {
    cursor: Mutex<PlaintextCursor>,
    length: u64,
}

struct PlaintextCursor {
    reader: stream::StreamReader<io::BufReader<FileCursor>>,
    position: u64,
}

impl ReadOnly for DecryptedFile {
    fn read_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<usize> {
        let PlaintextCursor { reader, position } = &mut *self.cursor.lock().unwrap_or_else(PoisonError::into_inner);
        if *position != offset {
            *position = reader.seek(SeekFrom::Start(offset))?;
        }
        let filled = fill(buffer, |rest| reader.read(rest))?;
        *position += filled as u64;
        Ok(filled)
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.length)
    }
}
