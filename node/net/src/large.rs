//! Payloads that are longer than one frame. The sender announces such a payload, waits until the
//! receiver has room for it, and sends it in pieces.
//!
//! An announcement takes no memory until there is room for the whole payload. This memory is
//! limited for all peers together. Meanwhile, other frames of the peer continue to arrive. Each
//! stream transfers one such payload at a time, and a peer that stops sending it loses the link.

use std::collections::VecDeque;
use std::future::pending;
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use tokio::sync::{AcquireError, OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, sleep_until};

use super::config::NetLimits;

/// The state of a payload that a peer sends in pieces.
#[derive(Default)]
pub(super) enum Arriving {
    /// There is no such payload.
    #[default]
    Nothing,
    /// The payload was announced, and waits for room.
    Announced { bytes: usize, room: Acquire },
    /// The pieces are arriving.
    Gathered {
        arrived: BytesMut,
        bytes: usize,
        room: OwnedSemaphorePermit,
        /// The time of the next check, and the position of the stream at the last one.
        deadline: Instant,
        position: u64,
    },
}

type Acquire = Pin<Box<dyn Future<Output = Result<OwnedSemaphorePermit, AcquireError>> + Send>>;

/// The peer violated the protocol for long payloads.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct Misused;

/// Returns the shared memory limit for the payloads of all peers.
pub(super) fn room(limits: &NetLimits) -> Semaphore {
    // The longest payload must fit if it is the only one.
    let bytes = limits.large_bytes_max.max(limits.payload_bytes_max);
    Semaphore::new(usize::try_from(units(bytes)).unwrap_or(Semaphore::MAX_PERMITS))
}

impl Arriving {
    /// Handles the announcement of a payload with an allowed size.
    pub(super) fn announce(&mut self, bytes: u32, room: &Arc<Semaphore>) -> Result<(), Misused> {
        if !matches!(self, Self::Nothing) {
            return Err(Misused);
        }
        let room = Arc::clone(room).acquire_many_owned(units(bytes));
        *self = Self::Announced {
            bytes: usize::try_from(bytes).unwrap_or(usize::MAX),
            room: Box::pin(room),
        };
        Ok(())
    }

    /// Waits until there is room for the announced payload, of which the peer must then be
    /// informed. Dropping the future loses nothing.
    pub(super) async fn find_room(&mut self) {
        let Self::Announced { bytes, room } = self else {
            return pending().await;
        };
        let bytes = *bytes;
        match room.await {
            Ok(room) => {
                *self = Self::Gathered {
                    arrived: BytesMut::new(),
                    bytes,
                    room,
                    deadline: Instant::now() + PATIENCE,
                    position: 0,
                };
            }
            Err(_closed) => pending().await,
        }
    }

    /// Checks that the stream has advanced since the last check.
    pub(super) fn progress(&mut self, reached: u64) -> Result<(), Misused> {
        match self {
            Self::Gathered {
                deadline, position, ..
            } if reached >= *position + PROGRESS_BYTES_MIN => {
                (*deadline, *position) = (Instant::now() + PATIENCE, reached);
                Ok(())
            }
            Self::Nothing | Self::Announced { .. } | Self::Gathered { .. } => Err(Misused),
        }
    }

    /// Waits until the next check of the progress.
    pub(super) async fn late(deadline: Option<Instant>) {
        match deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => pending().await,
        }
    }

    /// Returns the time of the next check of the progress.
    pub(super) const fn deadline(&self) -> Option<Instant> {
        match self {
            Self::Gathered { deadline, .. } => Some(*deadline),
            Self::Nothing | Self::Announced { .. } => None,
        }
    }

    /// Adds a piece. After the last one, this returns the whole payload with its permit.
    pub(super) fn add(
        &mut self,
        piece: &[u8],
    ) -> Result<Option<(Bytes, OwnedSemaphorePermit)>, Misused> {
        let Self::Gathered { arrived, bytes, .. } = self else {
            return Err(Misused);
        };
        let left = bytes.saturating_sub(arrived.len());
        if piece.is_empty() || piece.len() > left {
            return Err(Misused);
        }
        if arrived.capacity() - arrived.len() < piece.len() {
            // The buffer grows with the received data. The last growth covers the whole payload, so
            // that it is not moved again.
            let more = arrived.len().max(piece.len()).min(left);
            arrived.reserve(if left <= 2 * more { left } else { more });
        }
        arrived.extend_from_slice(piece);
        if piece.len() < left {
            return Ok(None);
        }
        match std::mem::take(self) {
            Self::Gathered { arrived, room, .. } => Ok(Some((arrived.freeze(), room))),
            Self::Nothing | Self::Announced { .. } => Err(Misused),
        }
    }
}

/// Payloads that wait until the peer has room.
#[derive(Debug, Default)]
pub(super) struct LeavingPayloads {
    waiting: VecDeque<Bytes>,
    announced: bool,
}

impl LeavingPayloads {
    pub(super) fn add(&mut self, payload: Bytes) {
        self.waiting.push_back(payload);
    }

    pub(super) fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }

    /// Returns the length of the next payload to announce, if there is one.
    pub(super) fn announce(&mut self) -> Option<u32> {
        let next = self.waiting.front().filter(|_| !self.announced)?;
        self.announced = true;
        u32::try_from(next.len()).ok()
    }

    /// Returns the payload for which the peer has room.
    pub(super) fn take(&mut self) -> Option<Bytes> {
        let announced = std::mem::take(&mut self.announced);
        self.waiting.pop_front_if(|_| announced)
    }
}

fn units(bytes: u32) -> u32 {
    bytes.div_ceil(UNIT_BYTES)
}

/// Number of bytes for each permit.
const UNIT_BYTES: u32 = 1 << 10;
/// A stream that advances less within [`PATIENCE`] counts as silent, because it occupies room.
const PROGRESS_BYTES_MIN: u64 = 4 << 10;
const PATIENCE: Duration = Duration::from_secs(15);
/// Maximum size of a piece, in bytes. Frames behind a piece have to wait for it.
pub(super) const PIECE_BYTES: usize = 256 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    fn limits() -> NetLimits {
        NetLimits {
            payload_bytes_max: 3 << 20,
            large_bytes_max: 4 << 20,
            ..NetLimits::DEFAULT
        }
    }

    #[tokio::test]
    async fn a_payload_comes_in_pieces_once_there_is_room_for_all_of_it() {
        let room = Arc::new(room(&limits()));
        let (mut first, mut second) = (Arriving::default(), Arriving::default());
        first.announce(3 << 20, &room).unwrap();
        first.find_room().await;
        second.announce(2 << 20, &room).unwrap();
        assert!(futures::poll!(Box::pin(second.find_room())).is_pending());
        let piece = vec![7; 1 << 20];
        assert!(first.add(&piece).unwrap().is_none());
        assert!(first.add(&piece).unwrap().is_none());
        let (whole, taken) = first.add(&piece).unwrap().unwrap();
        assert_eq!(whole, vec![7; 3 << 20]);
        assert!(futures::poll!(Box::pin(second.find_room())).is_pending());
        drop(taken);
        second.find_room().await;
        assert!(second.add(&piece).unwrap().is_none());
    }

    #[tokio::test]
    async fn what_was_not_announced_or_is_longer_is_refused() {
        let room = Arc::new(room(&limits()));
        let mut arriving = Arriving::default();
        assert_eq!(arriving.add(b"x").err(), Some(Misused));
        arriving.announce(10, &room).unwrap();
        assert_eq!(arriving.add(b"x").err(), Some(Misused), "no room yet");
        assert_eq!(arriving.announce(10, &room), Err(Misused));
        arriving.find_room().await;
        assert_eq!(arriving.progress(5_000), Ok(()));
        assert_eq!(arriving.progress(5_001), Err(Misused));
        assert_eq!(arriving.add(&[0; 11]).err(), Some(Misused));
        assert_eq!(arriving.add(&[]).err(), Some(Misused));
        assert!(arriving.add(&[0; 10]).unwrap().is_some());
    }

    #[test]
    fn one_payload_is_announced_at_a_time() {
        let mut leaving = LeavingPayloads::default();
        assert_eq!(leaving.take(), None);
        leaving.add(Bytes::from_static(b"one"));
        leaving.add(Bytes::from_static(b"three"));
        assert_eq!(leaving.take(), None, "it was not announced");
        assert_eq!((leaving.announce(), leaving.announce()), (Some(3), None));
        assert_eq!(leaving.take(), Some(Bytes::from_static(b"one")));
        assert_eq!(leaving.announce(), Some(5));
        assert!(!leaving.is_empty());
    }
}
