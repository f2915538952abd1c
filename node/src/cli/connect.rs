//! `meshwork connect`: gives a node the address of another member.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::members::{AddressForgotten, NamedMember};
use meshwork::internals::net::Address;
use meshwork::internals::shell_word;
use meshwork::setup;
use meshwork_membership::NodeId;
use serde_json::json;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::output;
use super::strong::short;

#[derive(Debug, Args)]
#[command(after_help = "\
Use this when the machines of a mesh have moved, such as behind a new router. Members look for \
each other at their last known addresses. If all of them have changed, give one node the address \
of one other; they exchange the rest. `meshwork status` on the other node shows its address. The \
default port is 7117.

The node remembers the address and tries it whenever that member is not connected, even after a \
restart. Only members of this mesh are accepted at that address.

Examples:
  meshwork connect 192.168.7.20:7117
  meshwork connect cellar.example
  meshwork connect --forget cellar.example")]
pub(crate) struct ConnectArgs {
    /// The address of the other node: a name or an IP address, and its port (default 7117)
    #[arg(value_name = "HOST:PORT")]
    address: Address,
    /// Stop trying this address; an open connection stays
    #[arg(long)]
    forget: bool,
    /// Accept the member with this full id, although it is 32 or more generations younger
    #[arg(long, value_name = "ID", conflicts_with = "forget")]
    trust: Option<NodeId>,
    /// Print the member found there, as JSON
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &ConnectArgs) -> Result<(), Failure> {
    let may_wait = args.trust.is_none() && folder.join("member").exists();
    let door = match NodeClient::open(folder) {
        Err(failure) if failure.exit == Exit::NoNode && may_wait => {
            return without_node(folder, args);
        }
        door => door?,
    };
    let body = match args.trust {
        Some(id) => json!({"address": args.address.to_string(), "trust": id.to_string()}),
        None => json!({"address": args.address.to_string()}),
    };
    if args.forget {
        return forgotten(args, door.post("disconnect", &body)?);
    }
    // Long enough to look up a name, and to try several addresses.
    let path = ApiPath::from("connect").patient(Duration::from_secs(60));
    let found: WithJson<NamedMember> = door
        .post(path, &body)
        .map_err(|failure| explain(failure, args))?;
    if args.json {
        return output::json(&found);
    }
    let name = match &*found.name {
        "" => "a member".into(),
        name => output::one_line(name),
    };
    output::line(format_args!(
        "Connected: {name} ({}) is at {}.",
        short(&found.id),
        args.address
    ))
}

fn without_node(folder: &Path, args: &ConnectArgs) -> Result<(), Failure> {
    if args.forget {
        let known = setup::forget_contact(folder, &args.address)?;
        return forgotten(args, AddressForgotten { known });
    }
    setup::remember_contact(folder, &args.address)?;
    if args.json {
        return output::json(&json!({"remembered": true}));
    }
    output::line(format_args!(
        "Address saved. The node is not running; it connects to {} after `meshwork up`.",
        args.address
    ))
}

fn forgotten(args: &ConnectArgs, answer: AddressForgotten) -> Result<(), Failure> {
    if args.json {
        return output::json(&answer);
    }
    let change = match answer.known {
        true => "is no longer tried",
        false => "was not on the list of addresses",
    };
    output::line(format_args!("{} {change}.", args.address))
}

fn explain(failure: Failure, args: &ConnectArgs) -> Failure {
    match failure.code.as_deref() {
        Some("no_such_name" | "unreachable") => failure.hint(format!(
            "the node keeps trying this address. To stop that: `meshwork connect --forget {}`", shell_word(&args.address.to_string())
        )),
        Some("not_a_member") => failure.hint(
            "run `meshwork status` on the other node: it shows its address. If this node has missed 32 generations of machines, add `--trust ID`, with the id from `meshwork members --json` there",
        ),
        Some("myself") => {
            failure.hint("run `meshwork status` on the other node: it shows its address")
        }
        _ => failure,
    }
}
