//! `meshwork elect`: leader election. The leader holds a lock, and publishes its name as the note
//! of that lock.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::thread::sleep;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::node::NodeReport;
use meshwork::internals::doors::answers::strong::{LockAnswer, LockHolding};
use meshwork::internals::platform::uptime;
use meshwork_sync::Key;
use serde_json::Value as Json;

use super::api_path::ApiPath;
use super::client::{NodeClient, WithJson};
use super::events::{Events, Frame};
use super::exit::{Exit, Failure};
use super::hold::{Held, Wait, Wanted};
use super::lock_stream::{RETRY_AFTER, may_pass};
use super::{lock, output};

#[derive(Debug, Args)]
#[command(after_help = "\
Candidates lead in the order in which they applied: when a leader stops or is cut off, the next \
one takes over. An election is a lock with the same name, so commands, fencing tokens and exit \
codes work as in `meshwork lock --help`. --observe exits with 4 if there is no leader. --follow \
prints the current leader, then one line for each change.

Examples:
  meshwork elect svc/primary                              lead until Ctrl-C
  meshwork elect svc/primary --ttl 10s -- ./serve.sh      run a command while leading
  meshwork elect svc/primary --name 10.0.0.7:5432         publish an address that others read
  meshwork elect svc/primary --observe                    show the current leader
  meshwork elect svc/primary --follow                     show the leader, and each change")]
pub(crate) struct ElectArgs {
    /// The election: namespace/name
    office: Key,
    /// How long a leader that is cut off still counts as leader: 1s to 24h
    #[arg(long, default_value = "10s", value_parser = lock::ttl, value_name = "TIME", allow_hyphen_values = true)]
    ttl: Duration,
    /// The name to publish to others; this node's name by default
    #[arg(long)]
    name: Option<String>,
    /// Print the current leader and exit
    #[arg(long, group = "looks", conflicts_with_all = ["name", "command"])]
    observe: bool,
    /// Print the current leader, and each change
    #[arg(long, group = "looks", conflicts_with_all = ["name", "command"])]
    follow: bool,
    /// Print the leader as JSON
    #[arg(long, requires = "looks")]
    json: bool,
    /// The command to run while leading
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(folder: &Path, args: &ElectArgs) -> Result<ExitCode, Failure> {
    let door = NodeClient::open(folder)?;
    if args.observe {
        observe(&door, args)?;
        return Ok(ExitCode::SUCCESS);
    }
    if args.follow {
        return follow(folder, args);
    }
    let name = match &args.name {
        Some(name) => name.clone(),
        None => door.get::<NodeReport>("status")?.name,
    };
    let wanted = Wanted {
        lock: &args.office,
        ttl: args.ttl,
        wait: Wait::Forever,
        shared: false,
        note: &name,
    };
    let held = Held::take(folder, &wanted)?;
    let (name, token) = (output::one_line(&name), held.token);
    let leads = format!("{name} leads {} (token {token})", args.office);
    if args.command.is_empty() {
        output::line(leads)?;
        return held.until_asked();
    }
    // Standard output belongs to the command.
    output::note(leads);
    held.run(&args.command)
}

fn observe(door: &NodeClient, args: &ElectArgs) -> Result<(), Failure> {
    let path = ApiPath::of("strong/locks", &args.office);
    let lock: LockAnswer<WithJson<LockHolding<'_>>> = door.get(path)?;
    let Some(leader) = lock.holders.first() else {
        let message = format!("{} has no leader", args.office);
        return Err(Failure::new(Exit::NotFound, message));
    };
    tell(leader, args)
}

/// Prints each change of the leader. If the node stops, it has the TTL to return.
fn follow(folder: &Path, args: &ElectArgs) -> Result<ExitCode, Failure> {
    let mut shown = None;
    let mut retries_until = Duration::ZERO;
    loop {
        let path = ApiPath::of("strong/elections", &args.office);
        match NodeClient::open(folder).and_then(|door| door.stream(path)) {
            Ok(stream) => {
                let mut events = Events::new(stream);
                tell_changes(&mut events, &mut shown, args)?;
                events.check_frozen()?;
                retries_until = uptime() + args.ttl;
            }
            Err(failure) if may_pass(&failure) && uptime() < retries_until => {}
            Err(failure) => return Err(failure),
        }
        sleep(RETRY_AFTER);
    }
}

/// Prints the events of one stream. A new stream begins with the leader that was `shown` last.
fn tell_changes(
    events: impl Iterator<Item = Frame>,
    shown: &mut Option<Frame>,
    args: &ElectArgs,
) -> Result<(), Failure> {
    for frame in events {
        match frame.event.as_str() {
            _ if shown.as_ref() == Some(&frame) => continue,
            "leads" => tell(&frame.read()?, args)?,
            "vacant" if args.json => output::json(&Json::Null)?,
            "vacant" => output::line(format_args!("{} has no leader", args.office))?,
            _ => continue,
        }
        *shown = Some(frame);
    }
    Ok(())
}

fn tell(leader: &WithJson<LockHolding<'_>>, args: &ElectArgs) -> Result<(), Failure> {
    if args.json {
        return output::json(leader);
    }
    output::line(format_args!(
        "{} leads {} (token {})",
        name(leader),
        args.office,
        leader.token
    ))
}

/// The name that a leader has published, or else its session. A client that took the lock with
/// another command may have left the note empty.
fn name(leader: &LockHolding<'_>) -> String {
    match &*leader.note.0 {
        [] => format!("session {}", leader.session),
        note => output::one_line(&String::from_utf8_lossy(note)),
    }
}
