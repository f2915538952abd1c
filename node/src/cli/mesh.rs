//! `meshwork invite`: prints, lists and revokes tickets.

use std::net::IpAddr;
use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::internals::admission::Ticket;
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::fleet::TicketList;
use meshwork::internals::doors::answers::node::InviteAnswer;
use meshwork::{ByteSize, Settings};
use serde_json::json;

use super::client::{NodeClient, WithJson};
use super::exit::Failure;
use super::token::keys;
use super::{output, span, tickets};

#[derive(Debug, Args)]
#[command(after_help = "\
A ticket admits one machine. Send it as carefully as a password: the first machine that uses it \
joins. This node, or another member that it is connected to, must be running at that time.

With --write or --read the new machine gets only these rights, whatever program it runs: see \
`meshwork members limit --help`. In that case this node itself must be running.

With --uses or --leaf, other administrators accept the ticket, too, and {id} in a right stands for \
the id of each machine. During a split, each side can use up the remaining uses. For leaves, {name} \
stands for the name of each device, and any other word in braces for a label: see \
`meshwork leaves set --help`.

Examples:
  meshwork invite
  meshwork invite --expires 10m | ssh cellar meshwork join -
  meshwork invite --write notes/ --read stats/
  meshwork invite --write notes/ --member-list whole
  meshwork invite --leaf --uses 10000 --expires 365d --write 'fleet/{id}/' --read config/
  meshwork invite --leaf --uses 500 --append 'readings/{name}/' --write 'state/{name}/' --read 'config/{group}/'
  meshwork invite --leaf --uses 20 --write shops/3/ --via shop-3
  meshwork invite --list
  meshwork invite --revoke 3fa85f64")]
pub(crate) struct InviteArgs {
    /// How long the ticket is valid: 1s to 30y; machines that have joined stay
    #[arg(long, default_value = "1h", value_parser = parse_validity, value_name = "TIME", allow_hyphen_values = true)]
    expires: Duration,
    /// Limit the new machine to writing and reading keys that begin with this, such as notes/; can be repeated
    #[arg(long, value_parser = keys, value_name = "KEYS")]
    write: Vec<String>,
    /// Limit the new machine to reading keys that begin with this; can be repeated
    #[arg(long, value_parser = keys, value_name = "KEYS")]
    read: Vec<String>,
    /// With `partial`, the default, the limited machine learns nothing about members with which it shares no key
    #[arg(long, value_parser = ["whole", "partial"], value_name = "KIND", conflicts_with = "leaf")]
    member_list: Option<String>,
    /// For a short-lived worker: it stores no replicas, delivers its writes when it is stopped, and
    /// then disappears from the members
    #[arg(long)]
    ephemeral: bool,
    /// The number of machines that can join with the ticket
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=100_000), value_name = "NUMBER")]
    uses: Option<u32>,
    /// For small devices that are no members: see `meshwork leaves --help`
    #[arg(long, conflicts_with = "ephemeral")]
    leaf: bool,
    /// Let each leaf add readings and new files to keys that begin with this; can be repeated
    #[arg(long, requires = "leaf", value_parser = keys, value_name = "KEYS")]
    append: Vec<String>,
    /// Let this limited member serve the leaves, also without its uplink; can be repeated
    #[arg(long, requires = "leaf", value_name = "MEMBER")]
    via: Vec<String>,
    /// The changes a second that each leaf may send; 100 by default
    #[arg(long, requires = "leaf", value_name = "NUMBER")]
    rate: Option<u32>,
    /// The data that each leaf may send in a day; 64MiB by default
    #[arg(long, requires = "leaf", value_name = "SIZE")]
    quota: Option<ByteSize>,
    /// List the tickets instead
    #[arg(long, conflicts_with_all = TERMS, conflicts_with = "revoke")]
    list: bool,
    /// Revoke this ticket, or the one with an id that begins with this; its machines stay
    #[arg(long, conflicts_with_all = TERMS, value_name = "TICKET")]
    revoke: Option<String>,
    /// Print the ticket and its expiry time as JSON
    #[arg(long)]
    json: bool,
}

const TERMS: [&str; 7] = [
    "expires",
    "write",
    "read",
    "member_list",
    "ephemeral",
    "uses",
    "leaf",
];

fn parse_validity(text: &str) -> Result<Duration, String> {
    let time = span::parse(text)?;
    let fits = (Duration::from_secs(1)..=Duration::from_hours(30 * 366 * 24)).contains(&time);
    fits.then_some(time)
        .ok_or_else(|| "a ticket can be valid for 1s to 30y".into())
}

pub(crate) fn invite(folder: &Path, args: &InviteArgs) -> Result<(), Failure> {
    let node = NodeClient::open(folder)?;
    if let Some(ticket) = &args.revoke {
        return node
            .post(
                "invites/revoke",
                &json!({"ticket": tickets::find_ticket(&node, ticket)?}),
            )
            .map(|Done {}| ());
    }
    if args.list {
        let list: TicketList = node.get("invites")?;
        return if args.json {
            output::json(&list.tickets)
        } else {
            tickets::show(list)
        };
    }
    let valid_for_s = args.expires.as_secs();
    let has_id = args
        .write
        .iter()
        .chain(&args.read)
        .any(|it| it.contains(meshwork_leaf_core::ID_PLACEHOLDER));
    let mut body = json!({
        "valid_for_s": valid_for_s,
        "write": args.write,
        "read": args.read,
        "member_list": args.member_list,
        "append": Some(&args.append).filter(|it| !it.is_empty()),
        "via": Some(&args.via).filter(|it| !it.is_empty()),
        "ephemeral": args.ephemeral,
        "uses": args.uses.or(has_id.then_some(1)),
        "leaf": args.leaf,
        "changes_per_second": args.rate,
        "bytes_per_day": args.quota.map(|it| it.0),
    });
    // A running node of an earlier release refuses the later fields.
    if let Some(fields) = body.as_object_mut() {
        fields.retain(|_, value| !value.is_null() && *value != false);
    }
    let answer: WithJson<InviteAnswer> = node.post("invites", &body)?;
    if args.json {
        return output::json(&answer);
    }
    let ticket = &answer.ticket;
    output::line(output::one_line(ticket))?;
    note_early_end(answer.expires_s, valid_for_s);
    if let Ok(ticket) = ticket.parse::<meshwork_leaf::LeafTicket>() {
        output::person(format_args!(
            "# pass the ticket to `Leaf::open_or_join`. Leaves connect to {}",
            [ticket.gateways.addresses, ticket.addresses]
                .concat()
                .join(", ")
        ));
        return Ok(());
    }
    if let Some(warning) = for_this_machine_alone(folder, ticket) {
        output::note(warning);
        return Ok(());
    }
    if is_for_this_network(ticket) {
        output::note(
            "# this ticket works only in the local network: this node has private addresses, and no link to a member with a public address. For more: `meshwork doctor`",
        );
    }
    output::person(format_args!(
        "On the other machine, within {}: run `meshwork join TICKET`, then `meshwork up`",
        humantime::format_duration(Duration::from_secs(valid_for_s))
    ));
    Ok(())
}

/// Allows for ten minutes between the clocks of the client and the node.
fn note_early_end(expires_s: u64, wanted_s: u64) {
    if expires_s.saturating_sub(meshwork_base::wall_clock::now_s()) < wanted_s.saturating_sub(600) {
        output::note("# this ticket expires with your token: see `meshwork invite --list`");
    }
}

/// Whether a ticket contains only private addresses, which are valid only in the local network.
fn is_for_this_network(ticket: &str) -> bool {
    let Ok(ticket) = ticket.parse::<Ticket>() else {
        return false;
    };
    let mut places = ticket.hosts().flat_map(|host| host.places);
    places.all(|place| match place.ip().map(|address| address.ip()) {
        Some(IpAddr::V4(ip)) => ip.is_private(),
        Some(IpAddr::V6(ip)) => ip.is_unique_local(),
        None => false,
    })
}

/// Returns advice if only programs on this machine can use the ticket.
fn for_this_machine_alone(folder: &Path, ticket: &str) -> Option<String> {
    let ticket: Ticket = ticket.parse().ok()?;
    let first = ticket.addresses.first()?;
    let mut places = ticket.hosts().flat_map(|host| host.places);
    if places.any(|place| place.ip().is_none_or(|at| !at.ip().is_loopback())) {
        return None;
    }
    let settings = Settings::path(folder);
    Some(format!(
        "# this ticket works only on this machine: the node listens at {first} only. For other machines, connect this one to a network, \
             set listen = \"0.0.0.0:7117\" (IPv6: \"[::]:7117\") in {}, and restart the node",
        settings.display()
    ))
}
