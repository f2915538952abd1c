//! Lifetimes of keys.

use core::time::Duration;

use serde::{Deserialize, Serialize};

/// The time for which a key lives after a write, from one second to 100 years.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "u64", into = "u64")]
pub struct Lifetime {
    ms: u64,
}

/// The lifetime of a key is too short or too long.
///
/// The caller is at fault.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvalidLifetime {
    /// The key would disappear at once.
    #[error("the lifetime must be at least a second: to remove a key now, delete it")]
    TooShort,
    /// A key that is to live for 100 years or more should have no deadline.
    #[error("the lifetime must be less than 100 years; for more, use `never`")]
    TooLong,
}

/// The lifetime that a write gives to its key.
///
/// It replaces an earlier deadline.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Expires {
    /// The lifetime that the namespace sets. Without such a setting, the key does not expire.
    #[default]
    AsItsNamespace,
    /// The key does not expire.
    Never,
    /// The key expires after this time.
    After(Lifetime),
}

impl Expires {
    /// The key keeps its deadline, or stays without one. A new key takes the lifetime of its namespace.
    ///
    /// A `match` sees this constant as [`Expires::After`] with 0 ms, which is no valid lifetime.
    pub const KEEP: Self = Self::After(Lifetime { ms: 0 });
}

impl Lifetime {
    const MS_MIN: u64 = 1_000;
    const MS_MAX: u64 = 100 * 366 * 24 * 3_600 * 1_000;

    /// Creates a lifetime.
    ///
    /// # Errors
    /// [`InvalidLifetime`] if `time` is too short or too long.
    pub fn new(time: Duration) -> Result<Self, InvalidLifetime> {
        u64::try_from(time.as_millis())
            .unwrap_or(u64::MAX)
            .try_into()
    }

    /// The lifetime in milliseconds.
    #[must_use]
    pub const fn ms(self) -> u64 {
        self.ms
    }
}

impl TryFrom<u64> for Lifetime {
    type Error = InvalidLifetime;

    fn try_from(ms: u64) -> Result<Self, InvalidLifetime> {
        match ms {
            ..Self::MS_MIN => Err(InvalidLifetime::TooShort),
            Self::MS_MIN..=Self::MS_MAX => Ok(Self { ms }),
            _ => Err(InvalidLifetime::TooLong),
        }
    }
}

impl From<Lifetime> for u64 {
    fn from(lifetime: Lifetime) -> Self {
        lifetime.ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lifetime_is_neither_nothing_nor_for_good() {
        let day = Duration::from_secs(24 * 3_600);
        assert_eq!(Lifetime::new(day).map(Lifetime::ms), Ok(86_400_000));
        for (time, error) in [
            (Duration::ZERO, InvalidLifetime::TooShort),
            (Duration::from_millis(999), InvalidLifetime::TooShort),
            (day * 365 * 7_973, InvalidLifetime::TooLong),
            (Duration::MAX, InvalidLifetime::TooLong),
        ] {
            assert_eq!(Lifetime::new(time), Err(error));
        }
    }
}
