//! `meshwork token`: access tokens for applications.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use clap::builder::ArgPredicate;
use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::tokens::{TokenAnswer, TokenList, TokenRevoked};
use meshwork_sync::{Expires, InvalidKey, Lifetime};
use serde_json::json;
use ureq::http::Method;

use super::client::{NodeClient, WithJson};
use super::exit::{Exit, Failure};
use super::nearest::NearestName;
use super::{ls, output, until};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
An application needs a token to use the HTTP API of any node. The token allows only what you list \
here. It is printed once; the mesh stores only a hash of it. A revoked token is refused at once on \
this node, and on other nodes as soon as they receive the change.

Examples:
  meshwork token create todo --write automerge/
  meshwork token create board --read stats/ --expires never
  meshwork token list
  meshwork token revoke todo")]
pub(crate) enum TokenCommand {
    /// Create a token and print it
    #[command(visible_aliases = ["add", "make"])]
    Create(TokenCreateArgs),
    /// List the tokens and their rights
    #[command(visible_alias = "ls")]
    List(TokenListArgs),
    /// Revoke a token
    #[command(visible_aliases = ["delete", "rm"])]
    Revoke(TokenRevokeArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
The right to write keys includes the right to read them. An application sends the token with each \
request: `Authorization: Bearer TOKEN`, or `?token=TOKEN` at the API for web pages (`meshwork up \
--apps`).

Examples:
  meshwork token create todo --write notes/ --read stats/ --expires 30d
  meshwork token create us --link catalog/
  meshwork token create backup --read '*'")]
pub(crate) struct TokenCreateArgs {
    /// The name of the token, such as that of the application
    name: String,
    /// Allow writing and reading keys that begin with this, such as notes/ or notes/ann; '*' for all; can be repeated
    #[arg(long, value_parser = keys, value_name = "KEYS")]
    write: Vec<String>,
    /// Allow reading keys that begin with this; '*' for all; can be repeated
    #[arg(long, value_parser = keys, value_name = "KEYS")]
    read: Vec<String>,
    /// Allow only `meshwork link` of these keys into another mesh; the token does not expire by default; can be repeated
    #[arg(long, value_parser = ls::prefix, value_name = "KEYS", conflicts_with_all = ["write", "read", "invite", "admin"])]
    link: Vec<String>,
    /// Allow making tickets for new machines
    #[arg(long)]
    invite: bool,
    /// Allow everything
    #[arg(long)]
    admin: bool,
    /// How long the token is valid, such as 12h or 30d, or `never`
    #[arg(long, value_parser = until::lifetime, default_value = "90d", default_value_if("link", ArgPredicate::IsPresent, "never"), value_name = "TIME", allow_hyphen_values = true)]
    expires: Expires,
    /// Print the token and its rights as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TokenListArgs {
    /// Print the tokens as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Args)]
pub(crate) struct TokenRevokeArgs {
    /// The name or the id of the token
    #[arg(value_name = "NAME")]
    token: String,
}

pub(crate) fn run(folder: &Path, command: &TokenCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    match command {
        TokenCommand::Create(args) => create(&door, args),
        TokenCommand::List(args) => list(&door, args),
        TokenCommand::Revoke(args) => revoke(&door, args),
    }
}

fn create(door: &NodeClient, args: &TokenCreateArgs) -> Result<(), Failure> {
    let keys = [&args.read, &args.write, &args.link];
    if keys.iter().all(|it| it.is_empty()) && !args.invite && !args.admin {
        let message = "the token would have no rights";
        return Err(Failure::new(Exit::Usage, message)
            .hint("add at least one: --write notes/, --read notes/, --invite or --admin"));
    }
    let valid_ms = match args.expires {
        Expires::After(lifetime) => Some(Lifetime::ms(lifetime)),
        Expires::Never | Expires::AsItsNamespace => None,
    };
    let mut body = json!({
        "name": args.name,
        "read": args.read,
        "write": args.write,
        "invite": args.invite,
        "admin": args.admin,
        "valid_ms": valid_ms,
    });
    // Earlier releases refuse this field.
    if let Some(fields) = body.as_object_mut().filter(|_| !args.link.is_empty()) {
        fields.insert("link".into(), json!(args.link));
    }
    let made: WithJson<TokenAnswer> = door.post("tokens", &body)?;
    if args.json {
        return output::json(&made);
    }
    output::line(made.token.as_deref().unwrap_or_default())?;
    output::person("# copy the token now: it is not shown again. `meshwork token revoke` ends it");
    Ok(())
}

fn list(door: &NodeClient, args: &TokenListArgs) -> Result<(), Failure> {
    let list: TokenList<WithJson<TokenAnswer>> = door.get("tokens")?;
    let tokens = &list.tokens;
    if args.json {
        return output::json(tokens);
    }
    if tokens.is_empty() {
        output::note("# no tokens; `meshwork token create --help` shows how to create one");
        return Ok(());
    }
    let mut table = output::table(["NAME", "ID", "MAY", "ENDS"]);
    for token in tokens {
        table.add_row([
            output::one_line(&token.name),
            token.id.clone(),
            output::one_line(&token.may.join(", ")),
            ends(token.expires_ms),
        ]);
    }
    output::line(table.trim_fmt())
}

fn revoke(door: &NodeClient, args: &TokenRevokeArgs) -> Result<(), Failure> {
    let list: TokenList = door.get("tokens")?;
    let is_meant = |token: &&TokenAnswer| [&token.id, &token.name].contains(&&args.token);
    let Some(token) = list.tokens.iter().find(is_meant) else {
        let mut nearest = NearestName::new(&args.token);
        let tokens = list.tokens.iter();
        tokens.for_each(|token| nearest.look_at(&token.name));
        let message = format!("there is no token {}", output::one_line(&args.token));
        return Err(nearest.not_found(message));
    };
    let path = format!("tokens/{}", token.id);
    door.send::<TokenRevoked>(Method::DELETE, path, b"")?;
    Ok(())
}

pub(super) fn ends(expires_ms: Option<u64>) -> String {
    let Some(ends) = expires_ms.and_then(|ms| UNIX_EPOCH.checked_add(Duration::from_millis(ms)))
    else {
        return "never".into();
    };
    match ends.duration_since(SystemTime::now()) {
        Ok(left) => match left.as_secs() / 3_600 {
            0 => format!("in {} minutes", left.as_secs() / 60 + 1),
            hours @ 1..48 => format!("in {hours} hours"),
            hours => format!("in {} days", hours / 24),
        },
        Err(_) => "expired".into(),
    }
}

/// Parses a prefix of keys, or a star. A namespace may stand without its slash.
pub(super) fn keys(text: &str) -> Result<String, InvalidKey> {
    match text {
        "*" => Ok(text.to_owned()),
        text => ls::prefix(text),
    }
}
