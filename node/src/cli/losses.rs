//! The losses of machines that the data survives.

use meshwork::internals::doors::answers::node::NodeReport;
use meshwork_node::internals::backup::LossAnswer;

use super::exit::Failure;
use super::output;

pub(super) fn print(answers: &[LossAnswer]) -> Result<(), Failure> {
    answers
        .iter()
        .try_for_each(|it| output::line(output::one_line(&it.text)))
}

/// Names the answers that become worse without a member.
pub(super) fn warn_of_removal(report: &NodeReport, member: &str) {
    let Ok(member) = report.status.find(member) else {
        return;
    };
    let name = output::one_line(&member.name);
    for answer in report
        .losses
        .iter()
        .filter(|it| it.survives > 0 && it.depends_on.contains(&member.id))
    {
        let subject = match answer.part.as_str() {
            "keys" => "ordinary keys",
            "strong" => "strong keys and claims",
            other => other,
        };
        let effect = match (subject, answer.survives - 1) {
            ("backup", _) => "no member makes a continuous backup".to_owned(),
            (_, 0) => format!("{subject} do not survive the loss of a further machine"),
            (_, left) => format!(
                "{subject} survive the loss of only {}",
                output::counted(left, "machine")
            ),
        };
        output::note(format_args!("# without {name}, {effect}"));
    }
}

/// Warns after a strong write if the only voter reaches none of its learners.
pub(super) fn warn_of_lone_voter(door: &super::client::NodeClient, namespace: Option<&str>) {
    if let Ok(meshwork::strong::StrongStatus {
        members,
        namespaces,
        ..
    }) = door.get("strong/status")
        && namespace.is_none_or(|name| namespaces.iter().any(|it| it == name))
        && members.len() > 1
        && members
            .iter()
            .filter(|it| it.answers || it.role == "voter")
            .count()
            == 1
    {
        output::note(
            "# saved only on the voter, because no learner answers: see `meshwork strong status`",
        );
    }
}
