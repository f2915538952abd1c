//! An attempt at a step, as its function, command or service sees it.

use std::fmt;
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde_json::{Map, Value as Json, json};

use super::definition::{SagaStep, StepAction};
use super::plan::{StepAttempt, StepEnd, StepWay};
use super::records::SagaId;
use crate::strong::{Lease, Token};

/// An attempt to do a step of a saga, or to undo it.
#[derive(Clone, Debug)]
pub struct StepRun {
    pub(super) saga: SagaId,
    pub(super) step: Arc<SagaStep>,
    pub(super) way: StepWay,
    /// The position of the step, and the number of this attempt.
    pub(super) attempt: StepAttempt,
    /// Whether an earlier attempt may have done the step.
    pub(super) is_doubtful: bool,
    pub(super) token: Token,
    pub(super) input: Arc<Json>,
    /// The results of the finished steps, by name.
    pub(super) results: Arc<Map<String, Json>>,
    pub(super) lease: Lease,
}

/// The reason why a step was not done.
///
/// The `?` operator converts any error into a failure after which the step may have been done, and
/// is retried.
pub struct StepFailure(StepEnd);

impl StepRun {
    /// Returns the saga.
    #[must_use]
    pub const fn saga(&self) -> &SagaId {
        &self.saga
    }

    /// Returns the name of the step.
    #[must_use]
    pub fn step(&self) -> &str {
        &self.step.name
    }

    /// Returns the number of this attempt in the saga, starting from 1.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.attempt.tries
    }

    /// Returns the idempotency key, which is the same for all attempts at this step.
    ///
    /// Undoing the step has another key. Identify the effects of the step by this key, so that they
    /// happen only once.
    #[must_use]
    pub fn key(&self) -> String {
        match self.way {
            StepWay::Do => self.step_key(),
            StepWay::Undo => format!("{}/undo", self.step_key()),
        }
    }

    /// Returns the idempotency key of doing the step, also while it is being undone.
    #[must_use]
    pub fn step_key(&self) -> String {
        format!("{}/{}", self.saga, self.step.name)
    }

    /// Returns the fencing token, which is greater than that of every earlier runner of the saga.
    ///
    /// A protected resource should refuse tokens lower than the highest that it has seen.
    #[must_use]
    pub const fn fencing_token(&self) -> Token {
        self.token
    }

    /// Returns the input of the saga.
    ///
    /// # Errors
    /// [`StepFailure`] if the input has another type. Returned by the step, it means that nothing
    /// was done.
    pub fn input<T: DeserializeOwned>(&self) -> Result<T, StepFailure> {
        T::deserialize(&*self.input)
            .map_err(|error| StepFailure::refused(format!("the saga's input: {error}")))
    }

    /// Returns the result of a step, or `None` if the step is not done or returned nothing.
    ///
    /// # Errors
    /// [`StepFailure`] if the result has another type. Returned by the step, it means that nothing
    /// was done.
    pub fn result<T: DeserializeOwned>(&self, step: &str) -> Result<Option<T>, StepFailure> {
        let result = self.results.get(step).map(T::deserialize).transpose();
        result.map_err(|error| StepFailure::refused(format!("the result of {step:?}: {error}")))
    }

    /// Whether this runner has lost the saga, or may have lost it.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        self.lease.is_lost()
    }

    /// Returns the data that services and commands receive.
    #[doc(hidden)]
    pub fn told(&self) -> Json {
        json!({
            "saga": self.saga,
            "step": self.step.name,
            "undo": self.way == StepWay::Undo,
            "key": self.step_key(),
            "attempt": self.attempt(),
            "input": *self.input,
            "results": *self.results,
        })
    }

    /// Returns the action to perform.
    #[doc(hidden)]
    pub fn action(&self) -> Option<&StepAction> {
        self.step.action(self.way)
    }

    #[doc(hidden)]
    pub fn definition(&self) -> &SagaStep {
        &self.step
    }

    #[doc(hidden)]
    pub const fn way(&self) -> StepWay {
        self.way
    }
}

impl StepFailure {
    /// Reports that nothing was done and a retry is useless.
    ///
    /// The saga undoes its finished steps.
    #[must_use]
    pub fn refused(problem: impl Into<String>) -> Self {
        Self(StepEnd::Refused(problem.into()))
    }

    /// Reports that nothing was done, but a retry may succeed.
    ///
    /// This attempt needs no undoing.
    #[must_use]
    pub fn not_done(problem: impl Into<String>) -> Self {
        Self(StepEnd::NotDone(problem.into()))
    }

    pub(super) fn end(self) -> StepEnd {
        self.0
    }
}

impl fmt::Debug for StepFailure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl<E: std::error::Error> From<E> for StepFailure {
    fn from(error: E) -> Self {
        Self(StepEnd::Unclear(error.to_string()))
    }
}

/// Returns the part of an answer that is stored, as JSON: all of a short answer, or the beginning
/// of a longer one as text in the field `cut_off`, which no step can mistake for the whole.
pub fn as_result(answer: &[u8]) -> String {
    if answer.trim_ascii().is_empty() {
        return Json::Null.to_string();
    }
    let whole = serde_json::from_slice::<Json>(answer).ok();
    if let Some(whole) = whole.map(|whole| whole.to_string())
        && whole.len() <= RESULT_BYTES_MAX
    {
        return whole;
    }

    let plain = Json::from(String::from_utf8_lossy(answer).trim_end()).to_string();
    if answer.len() <= RESULT_BYTES_MAX && plain.len() <= RESULT_BYTES_MAX {
        return plain;
    }

    let begin = answer.get(..RESULT_BYTES_MAX).unwrap_or(answer);
    let mut text: Vec<char> = String::from_utf8_lossy(begin).trim_end().chars().collect();
    loop {
        let shown = json!({"cut_off": String::from_iter(&text)}).to_string();
        if shown.len() <= RESULT_BYTES_MAX {
            return shown;
        }
        // Some characters take six bytes in JSON.
        text.truncate(text.len() * 3 / 4);
    }
}

/// Maximum size of a stored result, in bytes. The results of all steps fit into one record.
pub(crate) const RESULT_BYTES_MAX: usize = 4 << 10;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_a_long_answer_the_beginning_is_kept() {
        assert_eq!(as_result(b" \n"), "null");
        assert_eq!(as_result(b"{\"a\" : 1}\n"), r#"{"a":1}"#);
        assert_eq!(as_result(b"paid\n"), r#""paid""#);
        for long in [vec![b'x'; 100_000], vec![0; 100_000], vec![0xff; 100_000]] {
            let kept = as_result(&long);
            let marked: Json = serde_json::from_str(&kept).unwrap();
            let text = marked["cut_off"].as_str().unwrap();
            assert!(kept.len() <= RESULT_BYTES_MAX && text.len() > 500);
        }
        let json = format!("[{}1]", "1,".repeat(9_000));
        assert!(as_result(json.as_bytes()).starts_with(r#"{"cut_off":"[1,1"#));
    }
}
