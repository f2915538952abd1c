//! A stream that is not used any more after its first error.
//!
//! The reader and the writer of a stream are two tasks. libp2p negotiates the protocol of a stream
//! during the first read, and panics if the stream is used after a failed negotiation. The writer
//! must therefore not use a stream that has failed in the reader.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::io::{AsyncRead, AsyncWrite};

/// A stream that returns an error for each operation after its first error.
#[derive(Debug)]
pub(super) struct Fused<S>(Option<S>);

impl<S: Unpin> Fused<S> {
    pub(super) const fn new(stream: S) -> Self {
        Self(Some(stream))
    }

    fn with<T>(
        &mut self,
        work: impl FnOnce(Pin<&mut S>) -> Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        let Some(stream) = &mut self.0 else {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        };
        let done = ready!(work(Pin::new(stream)));
        if done.is_err() {
            self.0 = None;
        }
        Poll::Ready(done)
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Fused<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_read(context, bytes))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Fused<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write(context, bytes))
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        parts: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        self.with(|stream| stream.poll_write_vectored(context, parts))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_flush(context))
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.with(|stream| stream.poll_close(context))
    }
}

#[cfg(test)]
mod tests {
    use futures::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// Behaves like `Negotiated` of `multistream-select` after the peer has closed the connection.
    #[derive(Debug, Default)]
    struct HungUp {
        failed: bool,
    }

    impl AsyncRead for HungUp {
        fn poll_read(
            mut self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut [u8],
        ) -> Poll<io::Result<usize>> {
            assert!(!self.failed, "used after an error");
            self.failed = true;
            Poll::Ready(Err(io::ErrorKind::UnexpectedEof.into()))
        }
    }

    impl AsyncWrite for HungUp {
        fn poll_write(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            assert!(!self.failed, "used after an error");
            Poll::Ready(Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            assert!(!self.failed, "used after an error");
            Poll::Ready(Ok(()))
        }

        fn poll_close(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
            self.poll_flush(context)
        }
    }

    #[tokio::test]
    async fn a_writer_outlives_the_failure_of_its_reader() {
        let (mut reader, mut writer) = Fused::new(HungUp::default()).split();
        writer.write_all(b"hello").await.unwrap();
        let read = reader.read(&mut [0]).await.unwrap_err();
        assert_eq!(read.kind(), io::ErrorKind::UnexpectedEof);
        assert!(writer.write_all(b"hello").await.is_err());
        assert!(writer.flush().await.is_err() && writer.close().await.is_err());
        assert!(reader.read(&mut [0]).await.is_err());
    }
}
