//! `meshwork claim`, and the requests about claims that other commands make.

use std::path::Path;
use std::time::Duration;

use clap::Args;
use meshwork::internals::doors::answers::claims::{ClaimAnswer, ClaimsReport};
use meshwork::internals::protocol::MemberStatus;
use meshwork_sync::Key;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::input::read_stdin;
use super::{key, output, show, strong};

#[derive(Debug, Args)]
#[command(after_help = "\
A majority of the voters decides the value once. The exit code is 0 if this value is the decided \
one, and otherwise 6, with the winner in the message. After exit code 5, repeat the claim to learn \
its outcome. Equal values all win, so use a value that identifies the claimant.

Example:
  meshwork namespace create names --claims
  meshwork claim names/ann user-17
  meshwork get names/ann")]
pub(crate) struct ClaimArgs {
    /// The key to claim: namespace/name
    key: Key,
    /// The value, of at most 16 KiB; `-` reads standard input
    #[arg(allow_negative_numbers = true)]
    value: String,
    /// How long to wait: up to 60s, or auto for 5s of silence
    #[arg(long, default_value = "auto", value_parser = key::timeout, value_name = "TIME", allow_hyphen_values = true)]
    timeout: Duration,
    /// Print the decision as JSON, also if another value has won
    #[arg(long)]
    json: bool,
}

pub(crate) fn run(folder: &Path, args: &ClaimArgs) -> Result<(), Failure> {
    let value = match args.value.as_str() {
        "-" => read_stdin()?,
        value => value.into(),
    };
    let answer = claim(&NodeClient::open(folder)?, &args.key, &value, args.timeout)?;
    if args.json {
        output::json(&answer)?;
    }
    check_won(&args.key, &answer)
}

pub(super) fn claim(
    door: &NodeClient,
    key: &Key,
    value: &[u8],
    timeout: Duration,
) -> Result<ClaimAnswer<'static>, Failure> {
    door.send(
        Method::PUT,
        ApiPath::of("claims", key)
            .within(timeout)
            .patient(2 * timeout),
        value,
    )
}

pub(super) fn check_won(key: &Key, answer: &ClaimAnswer<'_>) -> Result<(), Failure> {
    match answer.won {
        true => Ok(()),
        false => Err(Failure::new(
            Exit::Refused,
            format!("{key} is claimed already: {}", show::text(&answer.value)),
        )),
    }
}

/// Returns the state of claims. A node of an earlier release has none.
pub(super) fn report(door: &NodeClient) -> Result<ClaimsReport, Failure> {
    match door.get("claims") {
        Err(failure) if failure.exit == Exit::NotFound => Ok(ClaimsReport::default()),
        report => report,
    }
}

/// Prints the acceptors, if this node knows any.
pub(super) fn print_acceptors(
    report: &ClaimsReport,
    members: &[MemberStatus],
) -> Result<(), Failure> {
    let names: Vec<_> = report
        .acceptors
        .iter()
        .map(|id| strong::name(members, id))
        .collect();
    let (names, epoch) = (names.join(", "), report.epoch);
    match report.changing {
        _ if epoch == 0 => Ok(()),
        false => output::line(format_args!(
            "Claims are decided by {names} (epoch {epoch})."
        )),
        true => output::line(format_args!(
            "Claims are moving from {names} to the present voters. If most of these machines are lost for good: `meshwork strong recover --claims`"
        )),
    }
}
