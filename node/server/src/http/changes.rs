//! Lists of operations, which one request applies as a single change, and the answer of each
//! operation.

use std::fmt;

use axum::response::{IntoResponse, Response};
use meshwork_crdt::Draft;
use meshwork_node::internals::values::{
    Answer, Question, Unanswered, UnansweredReason, answer_all,
};
use meshwork_node::{Answered, ChangeError};
use meshwork_sync::Written;
use serde::de::value::MapAccessDeserializer;
use serde::de::{Deserializer, Error, MapAccess, SeqAccess, Visitor};
use serde::{Deserialize, Serialize, Serializer};

use super::ops::JsonOp;
use super::request::KeyRequest;
use super::status::status;
use super::{DoorFailure, Json};
use crate::answers::bytes::Bytes;
use crate::answers::failures::FailureAnswer;
use crate::answers::keys::{ChangeAnswer, OperationAnswers};

/// One operation, or a list of operations.
#[cfg_attr(
    test,
    derive(schemars::JsonSchema),
    schemars(rename = "Change", untagged)
)]
pub(super) enum Asked {
    One(#[cfg_attr(test, schemars(with = "JsonOp"))] Question),
    List(
        #[cfg_attr(test, schemars(with = "Vec<JsonOp>", length(min = 1, max = Draft::OPERATIONS_MAX)))]
         Vec<Question>,
    ),
}

/// The answer of one operation.
pub(super) struct ShownAnswer(Answer);

impl Serialize for ShownAnswer {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.0 {
            Answer::Done | Answer::Taken(None) => serializer.serialize_none(),
            Answer::Changed(changed) => serializer.serialize_bool(*changed),
            Answer::Number(number) => serializer.serialize_i128(*number),
            Answer::Element(name) => serializer.collect_str(name),
            Answer::Taken(Some(element)) => Bytes(element.into()).serialize(serializer),
        }
    }
}

/// Applies all operations of a list, or none, and answers the request.
pub(super) async fn answer_list(
    asked: &KeyRequest,
    questions: Vec<Question>,
) -> Result<Response, DoorFailure> {
    Ok(match apply_list(asked, questions).await? {
        (list, None) => Json(ChangeAnswer::List(list)).into_response(),
        (list, Some(failure)) => unacknowledged(&failure, list.answers),
    })
}

/// Applies all operations of a list, or none. Returns their answers, and the reason if the change
/// was made but not acknowledged.
pub(super) async fn apply_list(
    asked: &KeyRequest,
    mut questions: Vec<Question>,
) -> Result<(OperationAnswers<ShownAnswer>, Option<DoorFailure>), DoorFailure> {
    let held = asked.refer(&mut questions).await?;
    let answer = move |draft: &mut Draft<'_>| Ok(answer_all(&questions, draft));
    let (answer, written, failure) = match asked.change(answer).await? {
        Ok(Answered { answer, written }) => {
            held.settle();
            (answer, written, None)
        }
        Err(ChangeError::Unacknowledged { answer, error }) => (answer, None, Some(error.into())),
        Err(error) => return Err(change_failure(error)),
    };
    let answers = answer.map_err(refused)?.into_iter().map(ShownAnswer);
    let list = OperationAnswers {
        acknowledged: written.map(|Written { acknowledged, .. }| acknowledged),
        answers: answers.collect(),
    };
    Ok((list, failure))
}

pub(super) fn change_failure<T>(error: ChangeError<T>) -> DoorFailure {
    match error {
        ChangeError::Unacknowledged { error, .. } => error.into(),
        ChangeError::Refused(error) => error.into(),
        ChangeError::Key(error) => error.into(),
        _ => unreachable!("the layers have the same version"),
    }
}

/// Returns a failure that names the refused operation.
fn refused(Unanswered { at, reason }: Unanswered) -> DoorFailure {
    let failure: DoorFailure = match reason {
        UnansweredReason::Apply(error) => error.into(),
        UnansweredReason::NotAsExpected => DoorFailure::conflict("not_as_expected", reason),
    };
    let (number, why) = (at + 1, &failure.message);
    let message = format!("nothing was changed, because operation {number} was refused: {why}");
    DoorFailure { message, ..failure }
}

/// Returns a failure for a change that was nevertheless made, with the answers of its operations: a
/// value that an operation took out of a collection exists nowhere else.
fn unacknowledged(failure: &DoorFailure, answers: Vec<ShownAnswer>) -> Response {
    let body = FailureAnswer {
        error: failure.reason(),
        answers: Some(answers),
    };
    (status(failure.class), Json(body)).into_response()
}

impl<'de> Deserialize<'de> for Asked {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_any(AskedForm)
    }
}

/// Parses the two forms. Unlike a derived implementation, it reports the mistake within an
/// operation, and not that the body matches neither form.
struct AskedForm;

impl<'de> Visitor<'de> for AskedForm {
    type Value = Asked;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an operation or a list of operations")
    }

    fn visit_map<A: MapAccess<'de>>(self, map: A) -> Result<Asked, A::Error> {
        let op = JsonOp::deserialize(MapAccessDeserializer::new(map))?;
        Ok(Asked::One(op.into()))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Asked, A::Error> {
        let mut questions = Vec::new();
        while let Some(op) = list.next_element::<JsonOp>()? {
            let max = Draft::OPERATIONS_MAX;
            if questions.len() == max {
                let many = format!("a list can have at most {max} operations: send several lists");
                return Err(A::Error::custom(many));
            }
            questions.push(op.into());
        }
        match questions.is_empty() {
            true => Err(A::Error::custom(
                "the list must have at least one operation",
            )),
            false => Ok(Asked::List(questions)),
        }
    }
}
