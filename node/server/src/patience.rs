//! A connection that closes if its peer sends nothing or stops reading.

use std::future::Future;
use std::io::{self, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use meshwork_base::locked::Locked;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::TcpStream;
use tokio::time::{Instant, Sleep};

/// A stream that fails if the peer sends no request, or reads none of the written bytes for a
/// while.
///
/// Otherwise a client that never sends a request would hold its connection for ever, and a client
/// that never reads would also hold its answer.
#[derive(Debug)]
pub(super) struct Patient<S = TcpStream> {
    /// The stream, present until this value is dropped.
    stream: Option<S>,
    after: After<S>,
    /// The timeout for the first bytes, and the number of bytes that are missing. `None` after they
    /// have arrived.
    silent: Option<(Pin<Box<Sleep>>, usize)>,
    /// The timeout for any sign of life, if the peer has to answer pings.
    idle: Option<Pin<Box<Sleep>>>,
    /// The timeout for a write, which runs while the write is blocked.
    stalled: Option<Pin<Box<Sleep>>>,
}

/// The place where a [`Patient`] leaves its stream when it is dropped, for example after the HTTP
/// server has finished with it.
#[derive(Debug)]
pub(super) struct After<S = TcpStream>(Arc<Locked<Option<S>>>);

impl<S> After<S> {
    pub(super) fn take(&self) -> Option<S> {
        self.0.lock().take()
    }
}

impl<S> Patient<S> {
    /// The peer must send this many bytes before the first timeout ends.
    pub(super) fn new(stream: S, first_bytes: usize) -> Self {
        Self {
            stream: Some(stream),
            after: After(Arc::default()),
            silent: Some((Box::pin(tokio::time::sleep(SILENT_MAX)), first_bytes)),
            idle: None,
            stalled: None,
        }
    }

    /// Makes reads fail once the peer has neither sent a byte nor unblocked a write for a while.
    pub(super) fn end_after_silence(&mut self) {
        self.idle = Some(Box::pin(tokio::time::sleep(SILENT_MAX)));
    }

    fn note_progress(&mut self) {
        if let Some(idle) = &mut self.idle {
            idle.as_mut().reset(Instant::now() + SILENT_MAX);
        }
    }

    /// Returns the place that will hold the stream when this value is dropped.
    pub(super) fn after(&self) -> After<S> {
        After(Arc::clone(&self.after.0))
    }

    fn stream(&mut self) -> Pin<&mut S>
    where
        S: Unpin,
    {
        Pin::new(
            self.stream
                .as_mut()
                .expect("it is there until this is dropped"),
        )
    }

    /// Returns the result of a write, or a timeout if the write has been blocked for too long.
    fn judge<T>(
        &mut self,
        context: &mut Context<'_>,
        written: Poll<io::Result<T>>,
    ) -> Poll<io::Result<T>> {
        if written.is_ready() {
            if self.stalled.take().is_some() {
                self.note_progress();
            }
            return written;
        }
        let stalled = self
            .stalled
            .get_or_insert_with(|| Box::pin(tokio::time::sleep(STALL_MAX)));
        stalled
            .as_mut()
            .poll(context)
            .map(|()| Err(io::ErrorKind::TimedOut.into()))
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for Patient<S> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buffer.filled().len();
        let read = self.stream().poll_read(context, buffer);
        let came = buffer.filled().len() - before;
        if read.is_ready() {
            self.note_progress();
        } else if let Some(idle) = &mut self.idle
            && idle.as_mut().poll(context).is_ready()
        {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        let Some((silent, missing)) = &mut self.silent else {
            return read;
        };
        *missing = missing.saturating_sub(came);
        if *missing == 0 {
            self.silent = None;
        } else if read.is_pending() && silent.as_mut().poll(context).is_ready() {
            return Poll::Ready(Err(io::ErrorKind::TimedOut.into()));
        }
        read
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Patient<S> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream().poll_write(context, bytes);
        self.judge(context, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = self.stream().poll_write_vectored(context, slices);
        self.judge(context, written)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.as_ref().is_some_and(S::is_write_vectored)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = self.stream().poll_flush(context);
        self.judge(context, flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let closed = self.stream().poll_shutdown(context);
        self.judge(context, closed)
    }
}

impl<S> Drop for Patient<S> {
    fn drop(&mut self) {
        let mut after = self.after.0.lock();
        *after = self.stream.take();
    }
}

/// How long a peer may take to send the first bytes, or to show a sign of life.
const SILENT_MAX: Duration = Duration::from_secs(30);

/// How long a peer may go without reading.
const STALL_MAX: Duration = Duration::from_secs(30);

#[cfg(test)]
mod tests {
    use std::future::poll_fn;

    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    use super::*;

    /// A peer that begins to read at a set time.
    struct Reader(Pin<Box<Sleep>>);

    impl AsyncWrite for Reader {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            self.0.as_mut().poll(context).map(|()| Ok(bytes.len()))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    async fn write_to_a_peer_that_reads_after(pause: Duration) -> io::Result<usize> {
        let mut stream = Patient::new(Reader(Box::pin(tokio::time::sleep(pause))), 24);
        poll_fn(|context| Pin::new(&mut stream).poll_write(context, b"bytes")).await
    }

    #[tokio::test(start_paused = true)]
    async fn each_byte_of_a_pinged_peer_is_a_sign_of_life() {
        let (mut peer, here) = tokio::io::duplex(64);
        let (mut stream, mut read) = (Patient::new(here, 0), Vec::new());
        stream.end_after_silence();
        let (ended, ()) = tokio::join!(stream.read_to_end(&mut read), async {
            for byte in 0..9 {
                tokio::time::sleep(SILENT_MAX / 2).await;
                peer.write_u8(byte).await.unwrap();
            }
        });
        assert!(ended.is_err() && read.len() == 9);
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_does_not_begin_is_dropped_and_one_that_has_begun_is_not() {
        for (said, dropped) in [
            (&b""[..], true),
            (b"PRI * HTTP", true),
            (&[b'x'; 24], false),
        ] {
            let (mut peer, here) = tokio::io::duplex(64);
            let mut stream = Patient::new(here, 24);
            peer.write_all(said).await.unwrap();
            let mut bytes = [0; 64];
            let all = async {
                while stream.read(&mut bytes).await? > 0 {}
                io::Result::Ok(())
            };
            let ended = tokio::time::timeout(SILENT_MAX * 2, all).await;
            assert_eq!(ended.is_ok(), dropped, "{}", said.escape_ascii());
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_peer_that_reads_nothing_is_dropped_and_a_slow_one_is_not() {
        let slow = write_to_a_peer_that_reads_after(STALL_MAX - Duration::from_secs(1)).await;
        assert_eq!(slow.unwrap(), 5);
        let stuck = write_to_a_peer_that_reads_after(STALL_MAX + Duration::from_secs(1)).await;
        assert_eq!(stuck.unwrap_err().kind(), io::ErrorKind::TimedOut);
    }
}
