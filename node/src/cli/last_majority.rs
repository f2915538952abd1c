//! Warns before a command that would end the majority of the voters, or their last copy.

use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::protocol::{MemberStatus, Status};

use super::client::NodeClient;
use super::members::is_named;
use super::output;

/// Returns a warning if the removal of a member would take the voters' last majority, or their last copy.
pub(super) fn warning(door: &NodeClient, node: &str) -> Option<String> {
    let report: NodeReport = door.get("status").ok()?;
    warning_of(&report.status, node)
}

fn warning_of(status: &Status, node: &str) -> Option<String> {
    let present = || status.members.iter().filter(is_present);
    let mut named = present().filter(|member| is_named(member, node));
    // If several members match, the node reports that.
    let (Some(removed), None) = (named.next(), named.next()) else {
        return None;
    };
    let voters = status.strong.members.iter();
    let voters: Vec<&str> = voters
        .filter(|member| member.role == "voter")
        .map(|member| member.node.as_str())
        .collect();
    let stays = |id: &&&str| present().any(|member| member.id == **id);
    let stay = voters.iter().filter(stays).count();
    let learners = status
        .strong
        .members
        .iter()
        .filter(|it| it.role == "learner");
    let learners = learners.filter_map(|it| present().find(|member| member.id == it.node));
    let (lost, kept): (Vec<_>, Vec<_>) = learners.partition(|it| it.id == removed.id);
    if stay == 0 && kept.is_empty() && !lost.is_empty() {
        return Some(format!(
            "{} has the last copy of the strong keys, locks and queues. To keep them, run `meshwork strong recover` there.",
            output::one_line(node),
        ));
    }
    if stay == 1 && voters.contains(&&*removed.id) {
        if let Some(learner) = kept.first() {
            return Some(format!(
                "{} is the last voter, so strong keys, locks and queues stop until you run `meshwork strong recover` on {}, \
                 which has a copy. If the voter still runs, use `meshwork leave` there instead.",
                output::one_line(node),
                output::one_line(&learner.name),
            ));
        }
        return Some(format!(
            "{} is the last voter, so the mesh would lose its strong keys, locks and queues. If it still runs, use \
             `meshwork leave` there, which hands them to another node with `voter = true`, or first run `meshwork backup`.",
            output::one_line(node),
        ));
    }
    let needed = voters.len() / 2 + 1;
    if let Some(warning) = ends_majority(status, removed) {
        return Some(warning);
    }

    // A group with a majority replaces a removed voter, or continues without it.
    let works = status.strong.majority == Some(true);
    let is_last = voters.contains(&&*removed.id) && stay >= needed && stay - 1 < needed;
    (is_last && !works).then(|| {
        format!(
            "{} is one of the last {stay} of {} voters, and {needed} are needed. Without it strong keys, locks and queues stop until you run \
             `meshwork strong recover` on a remaining voter.",
            output::one_line(node),
            voters.len(),
        )
    })
}

/// Returns a warning if this node's departure would end the majority. The node first hands its vote
/// over, which works with a running learner, or if all other voters answer.
pub(super) fn warning_of_leave(status: &Status) -> Option<String> {
    let group = &status.strong.members;
    let has_successor = group.iter().any(|it| it.role == "learner" && it.answers);
    let lacks_voter = group.iter().any(|it| it.role == "voter" && !it.answers);

    let me = status.members.iter().find(|it| it.me)?;
    ends_majority(status, me).filter(|_| lacks_voter && !has_successor)
}

/// Returns a warning if the voters that answer are a majority only with this member.
fn ends_majority(status: &Status, member: &MemberStatus) -> Option<String> {
    let voters = status.strong.members.iter().filter(|it| it.role == "voter");
    let (running, absent): (Vec<_>, Vec<_>) = voters.partition(|it| it.answers);
    let count = running.len() + absent.len();
    let needed = count / 2 + 1;
    if running.len() != needed || running.iter().all(|it| it.node != member.id) {
        return None;
    }

    let returning = absent.iter().filter_map(|it| status.find(&it.node).ok());
    let names = Vec::from_iter(returning.filter(is_present).map(|it| &*it.name));
    let until = match names.is_empty() {
        true => "you run `meshwork strong recover` on a remaining voter".to_owned(),
        false => format!("{} returns", names.join(" or ")),
    };
    Some(output::one_line(&format!(
        "This ends the majority: without {}, {} of {count} voters would answer, and {needed} are needed. \
         Strong keys, locks and queues then stop until {until}.",
        member.name,
        needed - 1,
    )))
}

fn is_present(member: &&MemberStatus) -> bool {
    !matches!(member.state, "left" | "removed")
}

#[cfg(test)]
mod tests {
    use meshwork::strong::{GroupMember, StrongStatus};

    use super::*;

    #[test]
    fn only_the_removal_that_ends_the_last_majority_is_warned_of() {
        let member = |id: &str, state| MemberStatus {
            id: id.into(),
            name: id.into(),
            state,
            ..MemberStatus::default()
        };
        let voter = |id: &str| GroupMember {
            node: id.into(),
            role: "voter",
            ..GroupMember::default()
        };
        let mut status = Status {
            members: [("a", "alive"), ("b", "down"), ("c", "down"), ("d", "alive")]
                .map(|(id, state)| member(id, state))
                .into(),
            strong: StrongStatus {
                majority: Some(false),
                members: ["a", "b", "c"].map(voter).into(),
                ..StrongStatus::default()
            },
            ..Status::default()
        };
        assert_eq!(warning_of(&status, "b"), None, "c may come back");
        status.members[1].state = "removed";
        assert!(warning_of(&status, "c").is_some_and(|warning| warning.contains("strong recover")));
        assert_eq!(warning_of(&status, "d"), None, "it does not vote");
        status.strong.majority = Some(true);
        assert_eq!(warning_of(&status, "c"), None, "the group replaces it");

        status.members[1].state = "alive";
        status.members[0].me = true;
        status.strong.members[0].answers = true;
        status.strong.members[1].answers = true;
        for said in [warning_of(&status, "b"), warning_of_leave(&status)] {
            let said = said.unwrap();
            assert!(said.contains("ends the majority") && said.ends_with("until c returns."));
        }
        status.strong.members[2].answers = true;
        assert_eq!(
            (warning_of(&status, "b"), warning_of_leave(&status)),
            (None, None)
        );

        status.strong.members.truncate(1);
        assert!(warning_of(&status, "a").is_some_and(|it| it.contains("lose its strong keys")));
    }
}
