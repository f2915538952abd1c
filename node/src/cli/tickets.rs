//! Lists tickets, and finds the one that a user names.

use meshwork::internals::admission::{Ticket, TicketId};
use meshwork::internals::doors::answers::fleet::TicketList;
use meshwork_leaf::LeafTicket;

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::output;

pub(super) fn show(TicketList { tickets }: TicketList) -> Result<(), Failure> {
    if tickets.is_empty() {
        output::note("# no open tickets");
        return Ok(());
    }
    let mut table = output::table(["ID", "FOR", "USED", "ENDS", "MAY"]);
    for ticket in tickets {
        let used = ticket.used.map_or_else(|| "?".into(), |it| it.to_string());
        table.add_row([
            ticket.id,
            if ticket.leaf { "leaves" } else { "members" }.into(),
            format!("{used} of {}", ticket.uses),
            match ticket.revoked {
                true => "revoked".into(),
                false => super::token::ends(ticket.expires_s.checked_mul(1_000)),
            },
            match ticket.may.is_empty() {
                true => "do everything".into(),
                false => output::one_line(&ticket.may.join(", ")),
            },
        ]);
    }
    output::line(table.trim_fmt())
}

/// Returns the id for the text of a ticket, or for the beginning of an id.
pub(super) fn find_ticket(node: &NodeClient, text: &str) -> Result<String, Failure> {
    let of_leaves = text
        .parse()
        .map(|it: LeafTicket| TicketId::from_bytes(it.id));
    if let Ok(id) = of_leaves.or_else(|_| text.parse().map(|it: Ticket| it.id)) {
        return Ok(id.to_string());
    }
    let TicketList { tickets } = node.get("invites")?;
    let meant = tickets
        .into_iter()
        .map(|it| it.id)
        .filter(|it| it.starts_with(text));
    only_one(meant, "ticket", text)
        .map_err(|it| it.hint("copy its id from `meshwork invite --list`"))
}

pub(super) fn only_one(
    mut meant: impl Iterator<Item = String>,
    noun: &str,
    text: &str,
) -> Result<String, Failure> {
    // The rest of a mistyped ticket is a secret.
    let text = output::one_line(&text.chars().take(32).collect::<String>());
    match (meant.next().filter(|_| !text.is_empty()), meant.next()) {
        (Some(id), None) => Ok(id),
        (None, _) => Err(Failure::new(
            Exit::NotFound,
            format!("there is no {noun} {text}"),
        )),
        (Some(_), Some(_)) => Err(Failure::new(
            Exit::Usage,
            format!("{text} names more than one {noun}"),
        )),
    }
}
