//! Frames on a stream. Reading allocates memory only as bytes arrive, and writing combines frames
//! into batches, which are paced and compressed.

use std::io;
use std::mem::take;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::{BufMut, Bytes, BytesMut};
use futures::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use meshwork_leaf::packing::{pack_batch, unpack_batch};
use tokio::time::timeout;

use super::flow::{Inflow, Outflow};
use super::wire::{DecodeFrame, Header, Kind};

/// A shorter batch gains less by compression than the headers of its packet take.
const PACKED_BYTES_MIN: usize = 512;

/// Reads frames from a stream.
#[derive(Debug)]
pub(super) struct FrameReader<R> {
    stream: R,
    arrived: BytesMut,
    /// The read buffer. It grows from 4 to 64 KiB while the peer fills it, so that an idle link
    /// uses little memory.
    chunk: Vec<u8>,
    /// Counts the reads that returned data, even if it was only a part of a frame.
    heard: Arc<AtomicU64>,
    /// The number of bytes that were read.
    position: u64,
    /// The remaining frames of a packed batch.
    unpacked: BytesMut,
    flow: Option<Inflow>,
}

/// A frame could not be read.
#[derive(Debug, thiserror::Error)]
pub(super) enum ReadFrame {
    /// The stream ended within a frame, or broke.
    #[error("the stream broke")]
    Io(#[from] io::Error),
    /// The peer sent an invalid frame.
    #[error(transparent)]
    Decode(#[from] DecodeFrame),
}

impl<R: AsyncRead + Unpin> FrameReader<R> {
    pub(super) fn new(stream: R) -> Self {
        Self {
            stream,
            arrived: BytesMut::new(),
            chunk: vec![0; CHUNK_BYTES_MIN],
            heard: Arc::default(),
            position: 0,
            unpacked: BytesMut::new(),
            flow: None,
        }
    }

    /// Uses this counter from now on.
    pub(super) fn count_in(&mut self, heard: Arc<AtomicU64>) {
        self.heard = heard;
    }

    pub(super) fn measure(&mut self, flow: Inflow) {
        self.flow = Some(flow);
    }

    pub(super) const fn position(&self) -> u64 {
        self.position
    }

    /// Returns the next frame, or `None` at the end of the stream. Dropping the future loses
    /// nothing.
    pub(super) async fn next(
        &mut self,
        bytes_max: u32,
    ) -> Result<Option<(Kind, Bytes)>, ReadFrame> {
        self.next_within(bytes_max, None).await
    }

    /// Like [`Self::next`], but fails if no byte arrives for the time of `silence`.
    pub(super) async fn next_within(
        &mut self,
        bytes_max: u32,
        silence: Option<Duration>,
    ) -> Result<Option<(Kind, Bytes)>, ReadFrame> {
        loop {
            let frame = self.take(bytes_max)?;
            if let Some(flow) = &mut self.flow
                && (frame.is_none() || self.arrived.is_empty())
            {
                flow.note(self.position, self.arrived.len());
            }
            if frame.is_some() {
                return Ok(frame);
            }
            let read = self.stream.read(&mut self.chunk);
            let count = match silence {
                Some(silence) => timeout(silence, read).await.map_err(io::Error::from)??,
                None => read.await?,
            };
            self.heard.fetch_add(1, Ordering::Relaxed);
            self.position += count as u64;
            match self.chunk.get(..count) {
                None | Some([]) if self.arrived.is_empty() => return Ok(None),
                None | Some([]) => return Err(io::Error::from(io::ErrorKind::UnexpectedEof).into()),
                Some(read) => self.arrived.extend_from_slice(read),
            }
            if count == self.chunk.len() && count < CHUNK_BYTES_MAX {
                self.chunk.resize(2 * count, 0);
            }
        }
    }

    /// Returns the next frame that has arrived, and handles those about the stream itself.
    fn take(&mut self, bytes_max: u32) -> Result<Option<(Kind, Bytes)>, DecodeFrame> {
        while self.unpacked.is_empty() {
            let frame = split_frame(&mut self.arrived, bytes_max)?;
            match (frame, self.flow.as_mut()) {
                (Some((Kind::Stream, id)), Some(flow)) if flow.peer_id.is_none() => {
                    let id = id.as_array().ok_or(DecodeFrame::Malformed)?;
                    flow.peer_id = Some(u64::from_le_bytes(*id));
                }
                (Some((Kind::Packed, packed)), Some(_)) => {
                    let limit = bytes_max.saturating_add(BESIDE_FRAME_BYTES_MAX) as usize;
                    let batch = unpack_batch(&packed, limit).ok_or(DecodeFrame::Malformed)?;
                    self.unpacked = Bytes::from(batch).into();
                }
                (frame, _) => return Ok(frame),
            }
        }
        let (kind, frame) =
            split_frame(&mut self.unpacked, bytes_max)?.ok_or(DecodeFrame::Malformed)?;
        if self.unpacked.is_empty() {
            self.unpacked = BytesMut::new();
        }
        // Without a copy, a short frame that waits would keep its whole batch in memory.
        Ok(Some((kind, Bytes::copy_from_slice(&frame))))
    }
}

/// Removes the first frame from a buffer, if it is complete.
fn split_frame(
    buffer: &mut BytesMut,
    bytes_max: u32,
) -> Result<Option<(Kind, Bytes)>, DecodeFrame> {
    let Some(encoded) = buffer.first_chunk::<{ Header::BYTES }>() else {
        return Ok(None);
    };
    let header = Header::decode(*encoded, bytes_max)?;
    let bytes = usize::try_from(header.bytes).unwrap_or(usize::MAX);
    if buffer.len() - Header::BYTES < bytes {
        return Ok(None);
    }
    let frame = buffer.split_to(Header::BYTES + bytes).freeze();
    if buffer.is_empty() && bytes > CHUNK_BYTES_MAX {
        *buffer = BytesMut::new();
    }
    Ok(Some((header.kind, frame.slice(Header::BYTES..))))
}

/// Collects frames and writes them in batches.
#[derive(Debug)]
pub(super) struct FrameWriter<W> {
    stream: W,
    batch: BytesMut,
    progress_timeout: Duration,
    flow: Option<Outflow>,
    /// The frame with the number of the stream, until it is written.
    opening: Vec<u8>,
}

/// A frame could not be written.
#[derive(Debug, thiserror::Error)]
pub(super) enum WriteFrame {
    /// The stream broke.
    #[error("the stream broke")]
    Io(#[from] io::Error),
    /// The peer accepted no data for the progress timeout.
    #[error("the peer has stopped reading")]
    NotReading,
}

impl<W: AsyncWrite + Unpin> FrameWriter<W> {
    pub(super) fn new(stream: W, progress_timeout: Duration) -> Self {
        Self {
            stream,
            batch: BytesMut::new(),
            progress_timeout,
            flow: None,
            opening: Vec::new(),
        }
    }

    /// Paces and compresses a stream on which nothing was written yet.
    pub(super) fn pace(&mut self, flow: Outflow) {
        let header = Header {
            kind: Kind::Stream,
            bytes: 8,
        };
        self.opening = [&header.encode()[..], &flow.id.to_le_bytes()].concat();
        self.flow = Some(flow);
    }

    /// Appends a frame to the batch. A large frame is written at once.
    pub(super) async fn put(&mut self, kind: Kind, frame: &[u8]) -> Result<(), WriteFrame> {
        let bytes = u32::try_from(frame.len())
            .map_err(|_longer| io::Error::from(io::ErrorKind::InvalidInput))?;
        self.batch.put_slice(&Header { kind, bytes }.encode());
        if frame.len() < COPY_BYTES_MAX
            || self.flow.as_ref().and_then(Outflow::compression).is_some()
        {
            self.batch.put_slice(frame);
            return match self.batch.len() < CHUNK_BYTES_MAX {
                true => Ok(()),
                false => self.write_batch().await,
            };
        }
        self.write_unchanged().await?;
        self.write(frame).await
    }

    /// Writes the batch and flushes the stream.
    pub(super) async fn flush(&mut self) -> Result<(), WriteFrame> {
        self.write_batch().await?;
        within(self.progress_timeout, self.stream.flush()).await
    }

    /// Closes the stream for writing. Data that were written are still delivered while the
    /// connection is open.
    pub(super) async fn close(&mut self) -> Result<(), WriteFrame> {
        within(self.progress_timeout, self.stream.close()).await
    }

    async fn write_batch(&mut self) -> Result<(), WriteFrame> {
        if self.batch.len() >= PACKED_BYTES_MIN
            && let Some((level, bytes_max)) = self.flow.as_ref().and_then(Outflow::compression)
            && let Some(packed) = pack_batch(&self.batch, level)
            && let Some(bytes) = u32::try_from(packed.len())
                .ok()
                .filter(|it| *it <= bytes_max)
        {
            let kind = Kind::Packed;
            self.batch.clear();
            self.batch.put_slice(&Header { kind, bytes }.encode());
            self.batch.put_slice(&packed);
        }
        self.write_unchanged().await
    }

    async fn write_unchanged(&mut self) -> Result<(), WriteFrame> {
        let (opening, mut batch) = (take(&mut self.opening), take(&mut self.batch));
        self.write(&opening).await?;
        self.write(&batch).await?;
        if batch.capacity() <= 4 * CHUNK_BYTES_MAX {
            batch.clear();
            self.batch = batch;
        }
        Ok(())
    }

    async fn write(&mut self, mut bytes: &[u8]) -> Result<(), WriteFrame> {
        let patience = self.progress_timeout;
        while !bytes.is_empty() {
            let admitted = match &self.flow {
                Some(flow) => flow.admit(bytes.len(), patience / 5).await,
                None => bytes.len(),
            };
            let (first, rest) = bytes.split_at(admitted);
            for chunk in first.chunks(CHUNK_BYTES_MAX) {
                within(patience, self.stream.write_all(chunk)).await?;
            }
            if self.flow.is_some() {
                // The window opens only after these bytes have arrived.
                within(patience, self.stream.flush()).await?;
            }
            bytes = rest;
        }
        Ok(())
    }
}

async fn within(
    patience: Duration,
    done: impl Future<Output = io::Result<()>>,
) -> Result<(), WriteFrame> {
    match timeout(patience, done).await {
        Ok(written) => Ok(written?),
        Err(_elapsed) => Err(WriteFrame::NotReading),
    }
}

const CHUNK_BYTES_MIN: usize = 4 << 10;
const CHUNK_BYTES_MAX: usize = 64 << 10;
/// Maximum size of a batch without the contents of its last frame: a chunk, and a header.
const BESIDE_FRAME_BYTES_MAX: u32 = 65 << 10;
/// Minimum size of frames that are written without copying them, in bytes.
const COPY_BYTES_MAX: usize = 16 << 10;

#[cfg(test)]
mod tests {
    use futures::io::Cursor;

    use super::*;

    async fn written(frames: &[Vec<u8>]) -> Vec<u8> {
        let mut writer = FrameWriter::new(Cursor::new(Vec::new()), Duration::from_secs(1));
        for frame in frames {
            writer.put(Kind::Payload, frame).await.unwrap();
        }
        writer.flush().await.unwrap();
        writer.stream.into_inner()
    }

    #[tokio::test]
    async fn frames_of_all_sizes_come_back_in_order() {
        let sizes = [0, 1, 5, 4_091, 16_383, 16_384, 65_536, 200_000, 3];
        let frames: Vec<_> = sizes.iter().map(|size| vec![7u8; *size]).collect();
        let mut reader = FrameReader::new(Cursor::new(written(&frames).await));
        for frame in &frames {
            let (kind, bytes) = reader.next(200_000).await.unwrap().unwrap();
            assert_eq!((kind, &bytes[..]), (Kind::Payload, &frame[..]));
        }
        assert!(reader.next(200_000).await.unwrap().is_none());
    }

    #[tokio::test]
    async fn packed_frames_come_back_in_order() {
        use crate::flow::{FlowControl, StreamUse};
        let link = Arc::new(FlowControl::new(&crate::NetLimits::DEFAULT));
        let (inflow, outflow) = link.open(StreamUse::Frames);
        let mut writer = FrameWriter::new(Cursor::new(Vec::new()), Duration::from_secs(1));
        writer.pace(outflow);
        let frames = [0, 65_525, 1 << 20, 600, 3].map(|size| vec![7_u8; size]);
        for frame in &frames {
            writer.put(Kind::Payload, frame).await.unwrap();
        }
        writer.flush().await.unwrap();
        let mut reader = FrameReader::new(Cursor::new(writer.stream.into_inner()));
        reader.measure(inflow);
        for frame in &frames {
            assert!(reader.next(1 << 20).await.unwrap().unwrap().1 == frame);
        }
        assert!(reader.position() < 5_000);
    }

    #[tokio::test]
    async fn claimed_length_takes_no_memory() {
        let mut bytes = Header {
            kind: Kind::Payload,
            bytes: 1 << 20,
        }
        .encode()
        .to_vec();
        bytes.push(1);
        let mut reader = FrameReader::new(Cursor::new(bytes));
        assert!(matches!(reader.next(1 << 20).await, Err(ReadFrame::Io(_))));
        assert!(reader.arrived.capacity() < CHUNK_BYTES_MAX);
    }

    #[tokio::test]
    async fn oversized_frame_is_refused_before_its_body() {
        let header = Header {
            kind: Kind::Payload,
            bytes: u32::MAX,
        };
        let mut reader = FrameReader::new(Cursor::new(header.encode().to_vec()));
        let refused = DecodeFrame::TooLarge {
            bytes: u32::MAX,
            bytes_max: 1_024,
        };
        assert!(matches!(reader.next(1_024).await, Err(ReadFrame::Decode(e)) if e == refused));
    }
}
