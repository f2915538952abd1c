//! Definitions of sagas. A definition is checked completely before the saga starts.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use hyper::http::{HeaderName, HeaderValue, Method, Uri};
use meshwork_sync::Key;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use super::changes::KeyWrite;
use super::plan::StepWay;
use crate::strong::Transaction;

/// The steps of a saga, each with the action that undoes it.
// Voters check the stored form in `sync/strong/src/guest_records.rs`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SagaDefinition {
    name: String,
    within_ms: Option<u64>,
    /// Each step is placed after all steps that it follows.
    steps: Vec<SagaStep>,
}

/// One step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "internal")]
pub struct SagaStep {
    pub name: String,
    pub(crate) action: StepAction,
    pub(crate) undo: Option<StepAction>,
    /// The positions of the steps that it follows.
    pub(super) after: Vec<usize>,
    /// Whether the saga no longer undoes anything from this step on.
    pub(super) pivot: bool,
    /// The maximum number of attempts in each direction.
    pub(super) attempts_max: u32,
    pub(super) timeout_ms: u64,
}

/// The action of a step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StepAction {
    /// An HTTP request that a node makes.
    Call(StepCall),
    /// A command with its arguments, which `meshwork saga work` runs.
    Run(Vec<String>),
    /// A function of a program, found by the name of the step.
    Code,
    /// A question to a person.
    Ask(String),
    /// A change of strong keys. The same command also records that the step is done, so the change
    /// is made exactly once.
    Decide(Transaction),
    /// Changes of ordinary keys. The preceding decision computes and stores their deltas.
    Write(Vec<(Key, KeyWrite)>),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[allow(missing_docs, reason = "internal")]
pub struct StepCall {
    pub(crate) method: String,
    pub(crate) url: String,
    pub(crate) headers: Vec<(String, String)>,
}

/// A step before it is checked.
#[derive(Clone, Debug)]
pub(super) struct DraftStep {
    pub(super) name: String,
    pub(super) action: StepAction,
    pub(super) undo: Option<StepAction>,
    /// The names of the steps that it follows. `None` stands for the previous step.
    pub(super) after: Option<Vec<String>>,
    pub(super) pivot: bool,
    pub(super) attempts_max: u32,
    pub(super) timeout: Duration,
}

/// A definition is invalid, which is an error of the caller.
///
/// Nothing was started.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum InvalidSaga {
    /// The input does not have the form of a definition.
    #[error("the definition is not valid: {reason}")]
    Form {
        /// The problem.
        reason: String,
    },
    /// The name of a saga, a run or a step is invalid.
    #[error("{name:?} cannot be a name: use 1 to {NAME_BYTES_MAX} letters, digits and `-_.`")]
    Name {
        /// The name.
        name: String,
    },
    /// The text names a saga, but no run.
    #[error("name one saga, such as {saga}/7: `meshwork saga list` shows them")]
    NoRun {
        /// The text.
        saga: String,
    },
    /// The definition has no steps, or too many.
    #[error("a saga can have 1 to {STEPS_MAX} steps, and this one has {steps}")]
    Steps {
        /// The number of steps.
        steps: usize,
    },
    /// A step is invalid.
    #[error("step {step:?}: {problem}")]
    Step {
        /// The name of the step.
        step: String,
        /// The problem, and how to fix it.
        problem: String,
    },
    /// Some steps follow each other in a cycle.
    #[error("the steps {} wait for each other: remove one `after`", steps.join(", "))]
    Ring {
        /// The steps of the cycle.
        steps: Vec<String>,
    },
}

/// Maximum number of steps in a saga. The results of all steps share one record.
const STEPS_MAX: usize = 32;
const NAME_BYTES_MAX: usize = 64;
const ATTEMPTS: u32 = 10;
pub(super) const ATTEMPTS_MAX: u32 = 1_000;
const TIMEOUT: Duration = Duration::from_mins(1);
const TIMEOUT_MAX: Duration = Duration::from_hours(24);
const WITHIN_MAX: Duration = Duration::from_hours(24 * 366);
/// The headers that the node sets.
const OWN_HEADERS: [&str; 7] = [
    "connection",
    "content-length",
    "content-type",
    "fencing-token",
    "host",
    "idempotency-key",
    "transfer-encoding",
];

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenSaga {
    name: String,
    within: Option<String>,
    steps: Vec<WrittenStep>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenStep {
    name: String,
    #[serde(rename = "do")]
    action: Option<Json>,
    ask: Option<String>,
    undo: Option<Json>,
    after: Option<Vec<String>>,
    #[serde(default)]
    pivot: bool,
    attempts: Option<u32>,
    timeout: Option<String>,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct WrittenCall {
    url: String,
    method: Option<String>,
    #[serde(default)]
    headers: BTreeMap<String, String>,
}

impl SagaDefinition {
    /// Reads a definition in JSON. `meshwork saga --help` has an example.
    ///
    /// # Errors
    /// [`InvalidSaga`].
    pub fn from_json(written: Json) -> Result<Self, InvalidSaga> {
        let form = |error: serde_json::Error| InvalidSaga::Form {
            reason: error.to_string(),
        };
        let written: WrittenSaga = serde_json::from_value(written).map_err(form)?;
        let within = written.within.as_deref();
        let within = within.map(|text| duration(text, WITHIN_MAX)).transpose();
        let within = within.map_err(|reason| InvalidSaga::Form {
            reason: format!("`within`: {reason}"),
        })?;
        let steps = written.steps.into_iter().map(WrittenStep::draft);
        Self::build(&written.name, within, steps.collect::<Result<_, _>>()?)
    }

    /// Checks the steps, and places each one after all steps that it follows.
    pub(super) fn build(
        name: &str,
        within: Option<Duration>,
        mut drafts: Vec<DraftStep>,
    ) -> Result<Self, InvalidSaga> {
        check_name(name)?;
        if !(1..=STEPS_MAX).contains(&drafts.len()) {
            let steps = drafts.len();
            return Err(InvalidSaga::Steps { steps });
        }
        let mut names = BTreeSet::new();
        let mut before: Option<String> = None;
        for draft in &mut drafts {
            draft.check()?;
            if !names.insert(draft.name.clone()) {
                return Err(draft.wrong("two steps have this name"));
            }
            draft.after.get_or_insert(before.into_iter().collect());
            before = Some(draft.name.clone());
        }
        for draft in &drafts {
            let unknown = draft.follows().find(|name| !names.contains(*name));
            if let Some(name) = unknown {
                let problem = format!("`after` names the step {name:?}, which does not exist");
                return Err(draft.wrong(problem));
            }
        }
        Ok(Self {
            name: name.to_owned(),
            within_ms: within.map(ms),
            steps: in_order(drafts)?,
        })
    }

    /// Returns the name of the sagas with this definition.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Whether nodes can run the saga by themselves, without a program or a command.
    #[must_use]
    pub fn is_calls_alone(&self) -> bool {
        let is_call = |action: &StepAction| match action {
            StepAction::Call(_) | StepAction::Ask(_) => true,
            StepAction::Decide(_) | StepAction::Write(_) => true,
            StepAction::Run(_) | StepAction::Code => false,
        };
        self.steps
            .iter()
            .flat_map(|step| step.undo.iter().chain([&step.action]))
            .all(is_call)
    }

    #[doc(hidden)]
    pub fn steps(&self) -> &[SagaStep] {
        &self.steps
    }

    /// Returns all writes of the saga to ordinary keys.
    pub(super) fn writes(&self) -> Vec<(Key, KeyWrite)> {
        let writes = self.steps.iter().filter_map(|step| {
            let StepAction::Write(writes) = &step.action else {
                return None;
            };
            Some(writes.clone())
        });
        writes.flatten().collect()
    }

    pub(super) const fn within_ms(&self) -> Option<u64> {
        self.within_ms
    }

    /// Returns the positions of the steps that directly follow a step.
    pub(super) fn followers(&self, step: usize) -> impl Iterator<Item = usize> {
        let steps = self.steps.iter().enumerate();
        steps.filter_map(move |(place, follower)| follower.after.contains(&step).then_some(place))
    }
}

impl WrittenStep {
    fn draft(self) -> Result<DraftStep, InvalidSaga> {
        let step = self.name;
        let wrong = |problem: String| InvalidSaga::Step {
            step: step.clone(),
            problem,
        };
        let action = match (self.action, self.ask) {
            (Some(action), None) => read_action(action).map_err(wrong)?,
            (None, Some(question)) => StepAction::Ask(question),
            _ => {
                let problem = "it needs either `do` with an address or a command, or `ask` with a question to a person";
                return Err(wrong(problem.into()));
            }
        };
        let timeout = self.timeout.as_deref();
        let timeout = timeout.map(|text| duration(text, TIMEOUT_MAX)).transpose();
        let mut draft = DraftStep::new(&step, action);
        draft.undo = self.undo.map(read_action).transpose().map_err(wrong)?;
        draft.timeout = timeout.map_err(wrong)?.unwrap_or(TIMEOUT);
        draft.after = self.after;
        draft.pivot = self.pivot;
        draft.attempts_max = self.attempts.unwrap_or(ATTEMPTS);
        Ok(draft)
    }
}

impl DraftStep {
    pub(super) fn new(name: &str, action: StepAction) -> Self {
        Self {
            name: name.to_owned(),
            action,
            undo: None,
            after: None,
            pivot: false,
            attempts_max: ATTEMPTS,
            timeout: TIMEOUT,
        }
    }

    fn follows(&self) -> impl Iterator<Item = &String> {
        self.after.iter().flatten()
    }

    fn check(&self) -> Result<(), InvalidSaga> {
        check_name(&self.name)?;
        for action in self.undo.iter().chain([&self.action]) {
            action.check().map_err(|problem| self.wrong(problem))?;
        }
        let is_question = matches!(self.action, StepAction::Ask(_));
        if is_question && (self.undo.is_some() || self.pivot) {
            return Err(self.wrong("a question cannot be undone: leave out `undo` and `pivot`"));
        }
        if self.pivot && self.undo.is_some() {
            return Err(self.wrong("a pivot is never undone: leave out either `undo` or `pivot`"));
        }
        if !(1..=ATTEMPTS_MAX).contains(&self.attempts_max) {
            return Err(self.wrong(format!("`attempts` must be from 1 to {ATTEMPTS_MAX}")));
        }
        Ok(())
    }

    fn wrong(&self, problem: impl Into<String>) -> InvalidSaga {
        InvalidSaga::Step {
            step: self.name.clone(),
            problem: problem.into(),
        }
    }
}

impl SagaStep {
    /// Returns the maximum duration of an attempt.
    pub const fn timeout(&self) -> Duration {
        Duration::from_millis(self.timeout_ms)
    }

    pub(super) fn is_of_mesh(&self, way: StepWay) -> bool {
        self.action(way).is_some_and(StepAction::is_of_mesh)
    }

    /// Returns the action in a direction.
    pub fn action(&self, way: StepWay) -> Option<&StepAction> {
        match way {
            StepWay::Do => Some(&self.action),
            StepWay::Undo => self.undo.as_ref(),
        }
    }
}

#[allow(clippy::missing_errors_doc, reason = "internal")]
impl StepAction {
    fn check(&self) -> Result<(), String> {
        match self {
            Self::Call(call) => call.check(),
            Self::Run(command) => match command.first() {
                Some(program) if !program.is_empty() => Ok(()),
                _ => Err("the command is empty".into()),
            },
            Self::Code | Self::Ask(_) | Self::Decide(_) | Self::Write(_) => Ok(()),
        }
    }

    /// Reads the JSON form of a request to a service.
    pub fn call(written: Json) -> Result<Self, String> {
        let action = read_action(written)?;
        match matches!(action, Self::Call(_)) {
            true => Ok(action),
            false => Err(
                "a participant must be a web address, such as \"https://pay.example/holds\"".into(),
            ),
        }
    }

    /// Whether any node can perform this action, whatever programs run there.
    pub(super) const fn is_of_mesh(&self) -> bool {
        matches!(self, Self::Decide(_) | Self::Write(_))
    }

    /// Whether it is always known if this action was done, even after a failure of the runner.
    pub(super) const fn is_decision(&self) -> bool {
        matches!(self, Self::Decide(_))
    }
}

impl StepCall {
    fn check(&self) -> Result<(), String> {
        let url = &self.url;
        let address = url.parse::<Uri>().unwrap_or_default();
        let is_web = matches!(address.scheme_str(), Some("http" | "https"));
        let authority = address.authority().map_or("", |whole| whole.as_str());
        if !is_web || address.host().is_none_or(str::is_empty) {
            let problem = format!(
                "{url:?} is not a web address such as \"https://pay.example/charges\"; a command must be a list, such as [\"./pay.sh\"]"
            );
            return Err(problem);
        }
        if authority.contains('@') {
            return Err(
                "the address cannot contain a user name or a password: write them in `headers`"
                    .into(),
            );
        }
        Method::from_bytes(self.method.as_bytes())
            .map_err(|_invalid| format!("{:?} is not an HTTP method", self.method))?;
        for (name, value) in &self.headers {
            let header = HeaderName::from_bytes(name.as_bytes());
            let header =
                header.map_err(|_invalid| format!("{name:?} is not a valid name of a header"))?;
            if OWN_HEADERS.contains(&header.as_str()) {
                return Err(format!(
                    "the node sets the header {name} by itself: leave it out"
                ));
            }
            HeaderValue::from_str(value)
                .map_err(|_invalid| format!("the value of the header {name} is not valid"))?;
        }
        Ok(())
    }
}

/// Checks a name that becomes part of idempotency keys, and therefore of headers and environment
/// variables.
pub(super) fn check_name(name: &str) -> Result<(), InvalidSaga> {
    let fits = |c: char| c.is_ascii_alphanumeric() || "-_.".contains(c);
    if (1..=NAME_BYTES_MAX).contains(&name.len()) && name.chars().all(fits) {
        return Ok(());
    }
    let name = name.chars().take(2 * NAME_BYTES_MAX).collect();
    Err(InvalidSaga::Name { name })
}

fn read_action(written: Json) -> Result<StepAction, String> {
    let call = |url, method: Option<String>, headers| {
        StepAction::Call(StepCall {
            method: method.unwrap_or_else(|| "POST".into()),
            url,
            headers,
        })
    };
    match written {
        Json::String(url) => Ok(call(url, None, Vec::new())),
        Json::Array(_) => serde_json::from_value(written)
            .map(StepAction::Run)
            .map_err(|_other| "a command must be a list of texts, such as [\"./pay.sh\", \"--now\"]".into()),
        Json::Object(_) => {
            let written: WrittenCall =
                serde_json::from_value(written).map_err(|error| error.to_string())?;
            let headers = written.headers.into_iter().collect();
            Ok(call(written.url, written.method, headers))
        }
        Json::Null | Json::Bool(_) | Json::Number(_) => Err(
            "an action must be an address, such as \"https://pay.example/charges\", or a command, such as [\"./pay.sh\"]"
                .into(),
        ),
    }
}

fn duration(text: &str, max: Duration) -> Result<Duration, String> {
    let time = humantime::parse_duration(text)
        .map_err(|error| format!("{text:?} is not a time such as 30s or 2h: {error}"))?;
    match time.is_zero() || time > max {
        true => Err(format!(
            "a time must be longer than 0s, and at most {}",
            humantime::format_duration(max)
        )),
        false => Ok(time),
    }
}

pub(super) fn ms(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Places each step after all steps that it follows, and otherwise keeps the written order.
fn in_order(mut left: Vec<DraftStep>) -> Result<Vec<SagaStep>, InvalidSaga> {
    let mut steps: Vec<SagaStep> = Vec::new();
    while !left.is_empty() {
        let place_of = |name: &String| steps.iter().position(|step| step.name == *name);
        let next = left
            .iter()
            .position(|draft| draft.follows().all(|name| place_of(name).is_some()));
        let Some(next) = next else {
            return Err(ring(left));
        };
        let draft = left.remove(next);
        let after = draft.follows().filter_map(place_of).collect();
        steps.push(SagaStep {
            name: draft.name,
            action: draft.action,
            undo: draft.undo,
            after,
            pivot: draft.pivot,
            attempts_max: draft.attempts_max,
            timeout_ms: ms(draft.timeout),
        });
    }
    Ok(steps)
}

/// Returns the cycle among the steps that cannot begin. A step that no other one follows is not in
/// a cycle.
fn ring(mut steps: Vec<DraftStep>) -> InvalidSaga {
    loop {
        let waited_for: BTreeSet<String> =
            steps.iter().flat_map(DraftStep::follows).cloned().collect();
        let before = steps.len();
        steps.retain(|step| waited_for.contains(&step.name));
        if steps.len() == before {
            let steps = steps.into_iter().map(|step| step.name).collect();
            return InvalidSaga::Ring { steps };
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(steps: Json) -> Result<SagaDefinition, InvalidSaga> {
        SagaDefinition::from_json(json!({ "name": "order", "steps": steps }))
    }

    #[test]
    fn steps_lie_behind_those_that_they_follow() {
        let saga = read(json!([
            { "name": "ship", "do": ["./ship.sh"], "after": ["pay", "pack"], "pivot": true },
            { "name": "pay", "do": "https://pay.example/charges", "undo": "https://pay.example/refunds", "after": [] },
            { "name": "pack", "ask": "is it packed?", "after": [] },
            { "name": "mail", "do": { "url": "http://mail.example", "method": "PUT" }, "timeout": "5s" },
        ]));
        let saga = saga.unwrap();
        let steps: Vec<_> = saga
            .steps()
            .iter()
            .map(|step| (step.name.as_str(), &step.after[..]))
            .collect();
        let expected = [
            ("pay", &[][..]),
            ("pack", &[]),
            ("ship", &[0, 1]),
            ("mail", &[1]),
        ];
        assert_eq!(steps, expected);
        assert_eq!(saga.followers(1).collect::<Vec<_>>(), [2, 3]);
        assert_eq!(saga.steps()[3].timeout_ms, 5_000);
        assert!(!saga.is_calls_alone());
    }

    #[test]
    fn what_cannot_be_carried_out_is_refused_by_the_name_of_its_step() {
        let step = |more: Json| {
            let mut step = json!({ "name": "pay", "do": "http://pay" });
            step.as_object_mut()
                .unwrap()
                .extend(more.as_object().unwrap().clone());
            json!([step])
        };
        for (steps, said) in [
            (json!([]), "1 to 32 steps"),
            (
                json!([{ "name": "a/b", "do": "http://pay" }]),
                "cannot be a name",
            ),
            (json!([{ "name": "pay" }]), "\"pay\": it needs either"),
            (step(json!({ "ask": "?" })), "\"pay\": it needs either"),
            (
                step(json!({ "do": "./pay.sh" })),
                "a command must be a list",
            ),
            (step(json!({ "do": "http://me:secret@pay" })), "`headers`"),
            (step(json!({ "do": [] })), "the command is empty"),
            (step(json!({ "undo": 7 })), "an address"),
            (
                step(json!({ "undo": "http://pay", "pivot": true })),
                "pivot",
            ),
            (step(json!({ "after": ["ship"] })), "does not exist"),
            (step(json!({ "attempts": 0 })), "1 to 1000"),
            (step(json!({ "timeout": "soon" })), "not a time"),
            (
                step(json!({ "undoo": "http://pay" })),
                "unknown field `undoo`",
            ),
            (
                step(
                    json!({ "do": { "url": "http://pay", "headers": { "Idempotency-Key": "1" } } }),
                ),
                "by itself",
            ),
            (
                json!([
                    { "name": "a", "do": "http://a", "after": ["c"] },
                    { "name": "b", "do": "http://b" },
                    { "name": "c", "do": "http://c" },
                    { "name": "d", "do": "http://d" },
                ]),
                "a, b, c wait for each other",
            ),
        ] {
            let error = read(steps).unwrap_err().to_string();
            assert!(error.contains(said), "{error}");
        }
    }
}
