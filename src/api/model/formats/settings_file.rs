//! Reads a file that an option names and that is needed as a whole: a configuration, certificates, a key or a token.
//!
//! The option may name a disk image or `/dev/zero` by mistake, so no more is read than any such file has.

use std::io::{self, Read};

/// The size limit, in bytes. It leaves room for a bundle of all public CAs.
pub const MAX_BYTES: usize = 4 << 20;

/// The content of the file. Errors: also `FileTooLarge`.
pub fn read(file: impl Read) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    if file.take(MAX_BYTES as u64 + 1).read_to_end(&mut bytes)? > MAX_BYTES {
        let reason = format!("it has more than {MAX_BYTES} bytes, so it is another kind of file");
        return Err(io::Error::new(io::ErrorKind::FileTooLarge, reason));
    }
    Ok(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endless_file_is_refused() {
        assert_eq!(read(io::repeat(0)).unwrap_err().kind(), io::ErrorKind::FileTooLarge);
        assert_eq!(read(io::repeat(0).take(MAX_BYTES as u64)).unwrap().len(), MAX_BYTES);
    }
}
