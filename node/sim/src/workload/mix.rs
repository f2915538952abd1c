//! The composition of a workload.

use std::ops::RangeInclusive;
use std::time::Duration;

/// The kinds of requests that clients make, how often they make them, and how long they wait for
/// answers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mix {
    /// The frequency of each kind of key.
    pub kinds: Kinds,
    /// The number of keys of each kind in each namespace. A small number makes clients collide.
    /// Default 2.
    pub keys: u32,
    /// The percentage of requests that only read. Half of the writes are also followed by a read.
    /// Default 30.
    pub reads_percent: u32,
    /// The pause of a client between two requests, about evenly distributed. Default 5 to 100 ms.
    pub think: RangeInclusive<Duration>,
    /// The timeout of requests, about evenly distributed. Default 0.2 to 3 s.
    pub timeout: RangeInclusive<Duration>,
    /// The most transactions of a history in one commit. Default 40.
    pub commit_transactions: usize,
}

/// The relative frequencies of the kinds of keys. Kinds with 0 are never used.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Kinds {
    /// Counters, which go up and down.
    pub counter: u32,
    /// Registers, which get a new value each time.
    pub register: u32,
    /// Sets, which get new elements and lose elements that a client has seen.
    pub set: u32,
    /// Maps of a counter, a register and a set. These fields are sometimes removed.
    pub map: u32,
    /// Flags, which are turned on and off.
    pub flag: u32,
    /// Keys that are deleted and written again, perhaps with another kind.
    pub life: u32,
    /// Texts into which clients type, and from which they delete their own tokens. The older a text
    /// is, the longer a read takes, so use fewer of these.
    pub text: u32,
}

impl Default for Mix {
    fn default() -> Self {
        let ms = Duration::from_millis;
        Self {
            kinds: Kinds::default(),
            keys: 2,
            reads_percent: 30,
            think: ms(5)..=ms(100),
            timeout: ms(200)..=ms(3_000),
            commit_transactions: 40,
        }
    }
}

impl Default for Kinds {
    fn default() -> Self {
        Self {
            counter: 4,
            register: 4,
            set: 4,
            map: 4,
            flag: 3,
            life: 4,
            text: 1,
        }
    }
}

/// The way in which clients use a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Topic {
    Counter,
    Register,
    Set,
    Map,
    Flag,
    Life,
    Text,
}

impl Topic {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Counter => "counter",
            Self::Register => "register",
            Self::Set => "set",
            Self::Map => "map",
            Self::Flag => "flag",
            Self::Life => "life",
            Self::Text => "text",
        }
    }
}

impl Kinds {
    pub(super) const fn weights(&self) -> [(Topic, u32); 7] {
        [
            (Topic::Counter, self.counter),
            (Topic::Register, self.register),
            (Topic::Set, self.set),
            (Topic::Map, self.map),
            (Topic::Flag, self.flag),
            (Topic::Life, self.life),
            (Topic::Text, self.text),
        ]
    }
}
