//! Write coalescing: sends the small responses of a connection together.
//!
//! On a connection with vectored writes, the HTTP/2 library makes a system call for each response of 256 bytes or more: the most
//! expensive part of a get. On other connections it collects responses of up to 1 KiB, but writes a larger one in two parts. So
//! this connection says that it has no vectored writes, and keeps a short write until the next one or the flush.

use std::{
    io::{self, IoSlice},
    pin::Pin,
    task::{Context, Poll, ready},
};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::transport::server::Connected;

/// Capacity of the write buffer.
const BUFFER_BYTES: usize = 4 << 10;

/// A connection that buffers short writes until the next long one, or the flush.
pub(crate) struct JoinedWrites<C> {
    connection: C,
    buffer: Vec<u8>,
}

impl<C> JoinedWrites<C> {
    pub(crate) fn new(connection: C) -> Self {
        Self { connection, buffer: Vec::new() }
    }
}

impl<C: AsyncWrite + Unpin> JoinedWrites<C> {
    /// Writes the whole buffer. Returns how many bytes of `more` went with it.
    fn poll_write_buffer(&mut self, cx: &mut Context<'_>, more: &[u8]) -> Poll<io::Result<usize>> {
        let mut written_from_more = 0;
        while !self.buffer.is_empty() {
            let parts = [IoSlice::new(&self.buffer), IoSlice::new(more)];
            let written = ready!(Pin::new(&mut self.connection).poll_write_vectored(cx, &parts))?;
            if written == 0 {
                return Poll::Ready(Err(io::ErrorKind::WriteZero.into()));
            }
            written_from_more = written.saturating_sub(self.buffer.len());
            self.buffer.drain(..written - written_from_more);
        }
        Poll::Ready(Ok(written_from_more))
    }
}

impl<C: AsyncWrite + Unpin> AsyncWrite for JoinedWrites<C> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        if self.buffer.len() + bytes.len() <= BUFFER_BYTES {
            self.buffer.extend_from_slice(bytes);
            return Poll::Ready(Ok(bytes.len()));
        }
        match ready!(self.poll_write_buffer(cx, bytes))? {
            0 => Pin::new(&mut self.connection).poll_write(cx, bytes),
            written => Poll::Ready(Ok(written)),
        }
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffer(cx, &[]))?;
        Pin::new(&mut self.connection).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_write_buffer(cx, &[]))?;
        Pin::new(&mut self.connection).poll_shutdown(cx)
    }
}

impl<C: AsyncRead + Unpin> AsyncRead for JoinedWrites<C> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.connection).poll_read(cx, buffer)
    }
}

impl<C: Connected> Connected for JoinedWrites<C> {
    type ConnectInfo = C::ConnectInfo;

    fn connect_info(&self) -> C::ConnectInfo {
        self.connection.connect_info()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncReadExt, AsyncWriteExt, duplex};

    use super::*;

    #[tokio::test]
    async fn all_bytes_arrive_in_order_despite_partial_writes() {
        let lengths = [9, 1_024, 40_000, 1, BUFFER_BYTES - 1, 1, BUFFER_BYTES, BUFFER_BYTES + 1, 7];
        let parts: Vec<Vec<u8>> = lengths.map(|length| (0..length).map(|at| (at % 251) as u8).collect()).into();
        for capacity in [1, 100, 1_033, BUFFER_BYTES, 1 << 20] {
            let (sending_end, mut receiving_end) = duplex(capacity);
            let mut arrived = Vec::new();
            let write = async {
                let mut joined = JoinedWrites::new(sending_end);
                for part in &parts {
                    joined.write_all(part).await?;
                }
                joined.flush().await
            };
            tokio::try_join!(write, receiving_end.read_to_end(&mut arrived)).unwrap();
            assert!(arrived == parts.concat(), "room for {capacity} bytes");
        }
    }
}
