//! The records of sagas, which are keys of a strong namespace:
//!
//! ```text
//! begun/<saga>/<run>                    the definition and the input, which never change
//! open/<saga>/<run>                     the progress of an open saga
//! lane/<lane>/due/<when>/<saga>/<run>   the time from which a runner should continue it
//! lane/<lane>/busy/<saga>/<run>         its runner; deleted when the runner's lease ends
//! changes/<saga>/<run>                  decided changes of ordinary keys, until they are written
//! ended/<saga>/<run>                    the progress of an ended saga
//! over/<when>/<saga>/<run>              ended sagas, in the order of their ends
//! ```
//! Runners search for sagas by lane. All sagas that consist of HTTP requests share one lane, and
//! every other name has its own.

use std::fmt;
use std::str::FromStr;

use meshwork_sync::Key;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::definition::{InvalidSaga, SagaDefinition, StepAction, check_name};
use super::plan::{SagaProgress, StepWay};
pub(super) use crate::strong::ordinary::SAGAS as NAMESPACE;

/// The identifier of one run of a saga, such as `order/7`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[cfg_attr(
    feature = "schemas",
    derive(schemars::JsonSchema),
    schemars(with = "String", inline, description = "")
)]
pub struct SagaId {
    saga: String,
    run: String,
}

/// The definition and input of a saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct BegunSaga {
    pub(super) definition: SagaDefinition,
    /// The input, in JSON.
    pub(super) input: String,
}

/// A saga that has not ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct OpenSaga {
    pub(super) lane: String,
    /// The time in its `due` key, which determines its place in the lane.
    pub(super) due_ms: u64,
    /// The reason why its runner released it. Empty while a runner should continue it.
    pub(super) waits_for: String,
    pub(super) progress: SagaProgress,
}

/// The steps that a runner must be able to do to continue a saga.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NeededSteps {
    /// Empty if they are not known yet.
    pub(super) steps: Vec<NeededStep>,
    /// The time from which any runner can continue the saga, to undo it or to try another step.
    pub(super) until_ms: Option<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct NeededStep {
    pub(super) step: String,
    pub(super) way: StepWay,
    pub(super) action: StepAction,
}

/// The runner that holds a saga.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SagaHolder {
    /// The id of the node.
    pub(super) who: String,
    pub(super) session: u64,
}

/// The summary of a saga that has ended.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct EndedSaga {
    pub(super) begun_ms: u64,
    pub(super) ended_ms: u64,
    pub(super) turned: Option<String>,
}

/// The lane of sagas that consist of HTTP requests. It is not a valid name of a saga.
const CALLS: &str = "=calls";

impl OpenSaga {
    /// Returns the event or the program for which a saga without a runner waits.
    pub(super) fn waits_for(&self) -> String {
        if !self.waits_for.is_empty() {
            return self.waits_for.clone();
        }
        let runner = match self.lane == CALLS {
            true => "a voter that continues it",
            false => "a worker: `meshwork saga work`, or a program that has its steps",
        };
        runner.to_owned()
    }
}

impl SagaId {
    /// Identifies a run of a saga.
    ///
    /// # Errors
    /// [`InvalidSaga::Name`].
    pub fn new(saga: &str, run: &str) -> Result<Self, InvalidSaga> {
        check_name(saga)?;
        check_name(run)?;
        Ok(Self {
            saga: saga.to_owned(),
            run: run.to_owned(),
        })
    }

    /// Returns the name of the saga.
    #[must_use]
    pub fn saga(&self) -> &str {
        &self.saga
    }

    /// Returns the name of the run.
    #[must_use]
    pub fn run(&self) -> &str {
        &self.run
    }

    pub(super) fn begun_key(&self) -> Key {
        key(&format!("begun/{self}"))
    }

    pub(super) fn open_key(&self) -> Key {
        key(&format!("open/{self}"))
    }

    pub(super) fn changes_key(&self) -> Key {
        key(&format!("changes/{self}"))
    }

    pub(super) fn ended_key(&self) -> Key {
        key(&format!("ended/{self}"))
    }

    pub(super) fn over_key(&self, ended_ms: u64) -> Key {
        key(&format!("over/{ended_ms:016x}/{self}"))
    }

    pub(super) fn due_key(&self, lane: &str, due_ms: u64) -> Key {
        key(&format!("{}{due_ms:016x}/{self}", due_in(lane)))
    }

    pub(super) fn busy_key(&self, lane: &str) -> Key {
        key(&format!("{}{self}", busy_in(lane)))
    }

    /// Returns the saga that a key belongs to, from the last two parts of its name.
    pub(super) fn of_key(key: &Key) -> Option<Self> {
        let name = str::from_utf8(key.name()).ok()?;
        let mut parts = name.rsplit('/');
        let (run, saga) = (parts.next()?, parts.next()?);
        Self::new(saga, run).ok()
    }
}

impl fmt::Display for SagaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.saga, self.run)
    }
}

impl FromStr for SagaId {
    type Err = InvalidSaga;

    fn from_str(text: &str) -> Result<Self, InvalidSaga> {
        let parts = text.split_once('/');
        let (saga, run) = parts.ok_or_else(|| InvalidSaga::NoRun { saga: text.into() })?;
        Self::new(saga, run)
    }
}

impl Serialize for SagaId {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for SagaId {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        text.parse().map_err(D::Error::custom)
    }
}

/// Returns the lane in which runners find the sagas of a definition.
pub fn lane_of(definition: &SagaDefinition) -> String {
    match definition.is_calls_alone() {
        true => calls_lane(),
        false => definition.name().to_owned(),
    }
}

pub(super) fn calls_lane() -> String {
    CALLS.to_owned()
}

pub(super) fn all_in(lane: &str) -> String {
    format!("lane/{lane}/")
}

pub(super) fn due_in(lane: &str) -> String {
    format!("lane/{lane}/due/")
}

pub(super) fn busy_in(lane: &str) -> String {
    format!("lane/{lane}/busy/")
}

/// Returns the time in a `due` key.
pub(super) fn due_ms_of(key: &Key) -> Option<u64> {
    let name = str::from_utf8(key.name()).ok()?;
    u64::from_str_radix(name.rsplit('/').nth(2)?, 16).ok()
}

fn key(name: &str) -> Key {
    Key::new(NAMESPACE, name.as_bytes()).expect("names are checked, and short")
}

#[cfg(test)]
meshwork_test_formats::pin_format!(
    sagas,
    crate::strong::records::VERSION,
    [BegunSaga, OpenSaga, NeededSteps, SagaHolder, EndedSaga]
);

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::strong::records::{decode, encode};

    #[test]
    fn a_run_is_found_by_its_keys() {
        let id: SagaId = "order/7".parse().unwrap();
        let due = id.due_key("order", 300);
        assert_eq!(
            due.to_string(),
            "meshwork.sagas/lane/order/due/000000000000012c/order/7"
        );
        assert_eq!(
            (SagaId::of_key(&due), due_ms_of(&due)),
            (Some(id), Some(300))
        );
        for wrong in ["order", "order/", "/7", "a/b/c", "a b/1", "=calls/1"] {
            assert!(wrong.parse::<SagaId>().is_err(), "{wrong}");
        }
    }

    #[test]
    fn records_are_read_as_they_were_written() {
        let steps = json!([{ "name": "pay", "do": "http://pay", "undo": ["./refund.sh"] }]);
        let definition = json!({ "name": "order", "steps": steps });
        let definition = SagaDefinition::from_json(definition).unwrap();
        let open = OpenSaga {
            lane: lane_of(&definition),
            due_ms: 7,
            waits_for: String::new(),
            progress: SagaProgress::new(&definition, 7),
        };
        assert_eq!(decode(&encode(&open)), Some(open));
        let input = "{}".into();
        let begun = BegunSaga { definition, input };
        assert_eq!(decode(&encode(&begun)), Some(begun));
    }
}
