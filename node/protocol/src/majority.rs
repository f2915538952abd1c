//! Describes a strong group without a majority in one sentence: how many voters answer, which
//! members the group waits for, and how an operator can continue.

use core::cmp::Reverse;

use meshwork_membership::NodeId;
use meshwork_strong::internals::{Standstill, standstill};
use meshwork_strong::{StrongError, StrongStatus};

use super::node::Node;

/// A voter, as the sentence names it.
struct NamedVoter {
    name: String,
    answers: bool,
    /// Whether the voter was removed from the mesh, so that it will not return.
    removed: bool,
}

impl Node {
    /// Returns the state of the strong group, with a sentence if it waits for voters.
    pub(super) fn strong_status(&self) -> StrongStatus {
        let mut status = self.strong.status();
        if status.majority == Some(false) {
            status.no_majority = self
                .standstill()
                .or_else(|| Some(self.no_majority(&status)));
        }
        status
    }

    /// Logs when the strong group loses its majority, and when it regains it.
    pub(super) fn report_majority(&mut self) {
        let lacks = match self.strong.majority_answers() {
            Some(answers) => !answers,
            None => return,
        };
        if core::mem::replace(&mut self.lacks_majority, lacks) == lacks {
            return;
        }
        match self.strong_status().no_majority {
            Some(sentence) => tracing::warn!("{sentence}"),
            None => tracing::info!("a majority of the voters answers again"),
        }
    }

    /// Adds the reason to the timeout of a request, if the group has stopped after a rollback.
    pub(super) fn explain_strong(&self, error: StrongError) -> StrongError {
        let sentence = self
            .standstill()
            .filter(|_| error == StrongError::Unavailable);
        sentence.map_or(error, |sentence| StrongError::NoMajority { sentence })
    }

    fn standstill(&self) -> Option<String> {
        Some(match standstill(&self.strong)? {
Standstill::Forked(nodes) => {
let [one, other] = nodes.map(|id| self.voter_name(id));
format!("The strong group has stopped: {one} and {other} hold different acknowledged writes, because a voter was rolled back or cloned. Strong keys, locks and claims wait until you run `meshwork strong recover` on the voter with the history to keep.")
}
Standstill::EntriesMissing => "The voters that answer lack acknowledged writes, as after a rollback. Strong keys and locks wait for the other voters. If these are lost for good, `meshwork strong recover` continues without the writes.".into(),
})
    }

    fn voter_name(&self, id: NodeId) -> String {
        let member = self
            .all_members()
            .find(|it| it.id == id && !it.meta.name.is_empty());
        member.map_or_else(
            || id.to_string().chars().take(12).collect(),
            |it| it.meta.name.clone(),
        )
    }

    fn no_majority(&self, status: &StrongStatus) -> String {
        let mut voters = Vec::from_iter(&status.members);
        // The sentence recommends the first voter that answers, or else such a learner.
        voters.sort_by_key(|it| Reverse(it.node.parse().ok().and_then(|id| self.log_end_of(id))));
        let learner = voters.iter().find(|it| it.role == "learner" && it.answers);
        let learner = learner.and_then(|it| Some(self.voter_name(it.node.parse().ok()?)));
        voters.retain(|member| member.role == "voter");
        let voters = voters.into_iter().map(|voter| {
            let id: Option<NodeId> = voter.node.parse().ok();
            NamedVoter {
                name: id.map_or_else(|| voter.node.clone(), |id| self.voter_name(id)),
                answers: voter.answers,
                removed: id.is_some_and(|id| self.is_removed(id)),
            }
        });
        sentence(&voters.collect::<Vec<_>>(), learner.as_deref())
    }
}

fn sentence(voters: &[NamedVoter], learner: Option<&str>) -> String {
    let (answering, missing): (Vec<&NamedVoter>, Vec<&NamedVoter>) =
        voters.iter().partition(|voter| voter.answers);
    let needed = (voters.len() / 2 + 1)
        .saturating_sub(answering.len())
        .max(1);
    let answer = match answering.len() {
        1 => "answers",
        _ => "answer",
    };
    let counted = format!(
        "No majority: {} of {} voters {answer}.",
        answering.len(),
        voters.len()
    );
    let returning = missing.iter().filter(|voter| !voter.removed);
    let returning: Vec<&str> = returning.map(|voter| voter.name.as_str()).collect();
    if returning.len() >= needed {
        let names = join(&returning, needed);
        let copy = learner.filter(|_| answering.is_empty()).map(|name| format!(" If the loss is permanent, run `meshwork strong recover` on {name}, which has a copy."));
        return format!(
            "{counted} Strong keys and locks wait for {names}.{}",
            copy.unwrap_or_default()
        );
    }
    let gone: Vec<&str> = missing.iter().map(|voter| voter.name.as_str()).collect();
    let gone = join(&gone, gone.len());
    let way_out = match answering.first().map(|it| &*it.name).or(learner) {
        Some(left) => format!("`meshwork strong recover` on {left} continues without them"),
        None => "run `meshwork strong recover` on a remaining voter or learner. If none is left, run `meshwork strong reset`, and then `meshwork restore` with a backup".into(),
    };
    format!(
        "{counted} Strong keys and locks wait for {gone}, of which too many were removed: {way_out}."
    )
}

/// Joins the names of voters of which `needed` must return: "b or c", "b and c", "2 of b, c and d".
fn join(names: &[&str], needed: usize) -> String {
    let word = match needed {
        1 => "or",
        _ => "and",
    };
    let joined = match names {
        [] => return "voters that this node does not know".into(),
        [one] => return (*one).into(),
        [first @ .., last] => format!("{} {word} {last}", first.join(", ")),
    };
    match needed == 1 || needed == names.len() {
        true => joined,
        false => format!("{needed} of {joined}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn voters<const N: usize>(voters: [(&str, bool, bool); N]) -> String {
        let named = voters.map(|(name, answers, removed)| NamedVoter {
            name: name.into(),
            answers,
            removed,
        });
        sentence(&named, None)
    }

    #[test]
    fn the_sentence_names_the_voters_that_are_waited_for() {
        for (said, expected) in [
            (
                voters([("a", true, false), ("b", false, false), ("c", false, false)]),
                "No majority: 1 of 3 voters answers. Strong keys and locks wait for b or c.",
            ),
            (
                voters([("a", false, false)]),
                "No majority: 0 of 1 voters answer. Strong keys and locks wait for a.",
            ),
            (
                voters([("a", true, false), ("b", false, true), ("c", false, false)]),
                "No majority: 1 of 3 voters answers. Strong keys and locks wait for c.",
            ),
            (
                voters([
                    ("a", true, false),
                    ("b", false, false),
                    ("c", false, false),
                    ("d", false, false),
                    ("e", false, false),
                ]),
                "No majority: 1 of 5 voters answers. Strong keys and locks wait for 2 of b, c, d and e.",
            ),
        ] {
            assert_eq!(said, expected);
        }
    }

    #[test]
    fn the_sentence_names_the_way_out_once_too_many_voters_were_removed() {
        let said = voters([("a", true, false), ("b", false, true), ("c", false, true)]);
        assert!(said.contains("`meshwork strong recover` on a"), "{said}");
    }
}
