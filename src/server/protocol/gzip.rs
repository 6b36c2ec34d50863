//! Requests that their callers have compressed.

use std::io::Read as _;

use bytes::Bytes;
use flate2::bufread::MultiGzDecoder;
use meshstore_api::{Error, Result};

/// Decompresses all members of a gzip file, but stops after `max + 1` bytes. Errors: `InvalidArgument`.
pub(crate) fn gunzip(message: &[u8], max: usize) -> Result<Bytes> {
    let mut plain = Vec::new();
    let read = MultiGzDecoder::new(message).take(max as u64 + 1).read_to_end(&mut plain);
    read.map_err(|error| Error::invalid("request", "", format!("must be gzip, as it says: {error}")))?;
    Ok(plain.into())
}
