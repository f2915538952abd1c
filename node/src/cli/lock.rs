//! `meshwork lock`: holds a lock, for example while a command runs.

use std::ffi::OsString;
use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::Args;
use meshwork_sync::Key;

use super::exit::Failure;
use super::hold::{Held, Wait, Wanted};
use super::{output, span};

#[derive(Debug, Args)]
#[command(after_help = "\
Locks need a majority of the voters: see `meshwork strong status`. They need no namespace, and are \
granted in the order of the requests.

The command finds a fencing token in the variable FENCING_TOKEN; without a command the token is \
printed. The token is a number that grows with each grant. Have the protected resource refuse \
tokens lower than the highest that it has seen, or check the token in `meshwork txn`: then a \
holder that lost the lock without noticing does no harm.

The lock and its token outlast an orderly restart of this node, if the node is back within the TTL. \
When the lock is lost, the command and all processes that it started get SIGTERM, and SIGKILL \
after 2 s. Ctrl-C, SIGTERM and a closed terminal end the command first, then release the lock. The \
command cannot read from the terminal. Processes that it leaves in the background end with the \
lock, even if this program is killed.

Exit codes: that of the command; 5 if the lock was not granted in time, 1 if it was lost.

Examples:
  meshwork lock jobs/nightly --ttl 15s -- ./backup.sh /srv
  meshwork lock jobs/nightly --no-wait -- ./backup.sh     skip it if the lock is held
  meshwork lock site/content --shared --wait 30s -- ./publish.sh
  meshwork lock jobs/nightly                              hold it until Ctrl-C")]
pub(crate) struct LockArgs {
    /// The lock: namespace/name
    lock: Key,
    /// How long the lock stays taken after this node is cut off: 1s to 24h
    #[arg(long, default_value = "15s", value_parser = ttl, value_name = "TIME", allow_hyphen_values = true)]
    ttl: Duration,
    /// How long to wait for the lock; forever by default
    #[arg(long, value_parser = span::parse, value_name = "TIME", allow_hyphen_values = true)]
    wait: Option<Duration>,
    /// Fail at once if the lock is held
    #[arg(long, conflicts_with = "wait")]
    no_wait: bool,
    /// Share the lock with other holders that use --shared
    #[arg(long)]
    shared: bool,
    /// A note that others can read while the lock is held
    #[arg(long, default_value = "", hide_default_value = true)]
    note: String,
    /// The command to run while holding the lock
    #[arg(last = true)]
    command: Vec<OsString>,
}

pub(crate) fn run(folder: &Path, args: &LockArgs) -> Result<ExitCode, Failure> {
    let wanted = Wanted {
        lock: &args.lock,
        ttl: args.ttl,
        wait: match args.wait {
            Some(time) => Wait::For(time),
            None if args.no_wait => Wait::No,
            None => Wait::Forever,
        },
        shared: args.shared,
        note: &args.note,
    };
    let held = Held::take(folder, &wanted)?;
    if !args.command.is_empty() {
        return held.run(&args.command);
    }
    output::line(held.token)?;
    output::person(format_args!("holding {}; Ctrl-C releases it", args.lock));
    held.until_asked()
}

/// Parses the TTL of a lock: how long it stays taken after the holder's node is cut off.
pub(crate) fn ttl(text: &str) -> Result<Duration, String> {
    let time = span::parse(text)?;
    match time {
        _ if time < TTL_MIN => Err("the time must be at least 1s".into()),
        _ if time > TTL_MAX => Err("the time must not exceed 24h".into()),
        _ => Ok(time),
    }
}

const TTL_MIN: Duration = Duration::from_secs(1);
const TTL_MAX: Duration = Duration::from_hours(24);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ttl_has_both_ends() {
        assert_eq!(ttl("1s"), Ok(TTL_MIN));
        assert_eq!(ttl("1day"), Ok(TTL_MAX));
        for wrong in ["999ms", "25h", "0s", "soon"] {
            assert!(ttl(wrong).is_err(), "{wrong}");
        }
    }
}
