//! Computes how many connections, requests and event streams a machine can handle.
//!
//! Each kind gets a sixteenth of the machine's memory, or of the limit that the service manager
//! sets. This share is divided by the maximum memory of one item. Connections and sockets also
//! leave enough file descriptors for the store and the network.

use meshwork_base::platform;

use super::FREE_BYTES;

/// The limits for a machine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Capacity {
    /// Maximum number of connections. Further ones wait in the backlog of the operating system.
    pub(crate) connections: usize,
    /// Maximum number of requests in progress. Further ones wait.
    pub(crate) requests: usize,
    /// Maximum number of waiting requests.
    pub(crate) waiting: usize,
    /// Maximum number of event streams.
    pub(crate) streams: usize,
    /// Maximum number of WebSockets.
    pub(crate) sockets: usize,
}

/// The memory and file descriptors that the process may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct MachineRoom {
    memory_bytes: u64,
    descriptors: u64,
}

/// Divisor of the memory for the share of each kind.
const PART: u64 = 16;
/// Divisor of the memory for the share of decoded objects.
const OBJECTS_PART: u64 = 32;
/// The most memory for decoded objects. It has room for more than a million small ones.
const OBJECTS_BYTES_MAX: usize = 1 << 30;
/// Memory of an idle event stream, with its connection, its TLS state and its watcher, in bytes.
const STREAM_BYTES: usize = 64 << 10;
/// Memory of a waiting request, with the longest possible head and the state of its connection, in
/// bytes.
const WAITING_BYTES: usize = 32 << 10;
/// File descriptors that are reserved for the store and for links to members.
const DESCRIPTORS_ELSEWHERE: u64 = 256;
/// Minimum number of connections on any machine.
const CONNECTIONS_MIN: usize = 64;
const REQUESTS: (usize, usize) = (128, 8_192);
const STREAMS: (usize, usize) = (64, 65_536);
const SOCKETS: (usize, usize) = (32, 2_048);
/// Assumed memory if the system does not report it.
const MEMORY_BYTES: u64 = 2 << 30;
/// Assumed maximum number of file descriptors if the system does not report it.
const DESCRIPTORS: u64 = 1_024;

impl Capacity {
    pub(crate) fn of_machine() -> Self {
        Self::of(MachineRoom::look())
    }

    fn of(room: MachineRoom) -> Self {
        let bytes = usize::try_from(room.memory_bytes / PART).unwrap_or(usize::MAX);
        let descriptors = room.descriptors.saturating_sub(DESCRIPTORS_ELSEWHERE);
        let descriptors = usize::try_from(descriptors).unwrap_or(usize::MAX);
        let (least, most) = SOCKETS;
        let sockets = (descriptors / 3).clamp(least, most);
        let connections = descriptors.saturating_sub(sockets).max(CONNECTIONS_MIN);
        let (least, most) = STREAMS;
        // With HTTP/1.1, each stream occupies a connection, and other requests need some as well.
        let streams = (bytes / STREAM_BYTES).min(connections / 4 * 3);
        let streams = streams.clamp(least.min(connections / 2), most);
        let (least, most) = REQUESTS;
        Self {
            connections: connections.min(2 * streams.max(CONNECTIONS_MIN) + least),
            requests: (bytes / FREE_BYTES).clamp(least, most),
            waiting: (bytes / WAITING_BYTES).max(least),
            streams,
            sockets,
        }
    }
}

impl MachineRoom {
    fn object_cache_bytes(self, least: usize) -> usize {
        let part = usize::try_from(self.memory_bytes / OBJECTS_PART).unwrap_or(usize::MAX);
        part.clamp(least, OBJECTS_BYTES_MAX.max(least))
    }

    fn look() -> Self {
        Self {
            memory_bytes: platform::memory_bytes().unwrap_or(MEMORY_BYTES),
            descriptors: platform::descriptor_limit().unwrap_or(DESCRIPTORS),
        }
    }
}

/// Returns the number of bytes for decoded objects: a small part of the memory that the process may
/// use, and at least `least`.
pub(crate) fn object_cache_bytes(least: usize) -> usize {
    MachineRoom::look().object_cache_bytes(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_follow_memory_and_descriptors() {
        let of = |memory_bytes, descriptors| {
            Capacity::of(MachineRoom {
                memory_bytes,
                descriptors,
            })
        };
        let small = of(512 << 20, 1_024);
        assert_eq!((small.requests, small.streams), (128, 384));
        assert!(small.connections + small.sockets <= 1_024 - 256);
        let large = of(16 << 30, 1 << 20);
        assert_eq!((large.requests, large.streams), (4_096, 16_384));
        assert!(large.connections > large.streams);
        // A process with very few file descriptors must still answer requests.
        let least = of(64 << 20, 64);
        assert!(least.streams < least.connections, "{least:?}");
    }

    #[test]
    fn the_cache_of_objects_follows_the_memory() {
        let of = |memory_bytes| MachineRoom {
            memory_bytes,
            descriptors: 1_024,
        };
        let caches =
            [1 << 29, 1 << 33, 1 << 40].map(|bytes| of(bytes).object_cache_bytes(32 << 20));
        assert_eq!(caches, [32 << 20, 256 << 20, 1 << 30]);
    }
}
