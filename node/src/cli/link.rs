//! `meshwork link`: replicates keys from another mesh.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::links::{MeshLinkList, MeshLinkStatus};
use meshwork::internals::doors::answers::tokens::TokenList;
use meshwork::internals::shell_word;
use serde_json::json;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::{input, ls, output};

#[derive(Debug, Args)]
#[command(
    args_conflicts_with_subcommands = true,
    subcommand_negates_reqs = true,
    after_help = "\
A link merges the keys under a prefix from another mesh into this one, with deletions and files. It \
is a setting of the mesh, and runs until it is removed. For both directions, make a link in each \
mesh. Repeat the command to change the token, the addresses or the certificate.

Examples:
  meshwork token create us --link catalog/ > eu.token      in the other mesh
  meshwork link catalog/ --from https://eu.example:7119 --token-file eu.token
  meshwork link list
  meshwork link remove catalog/"
)]
pub(crate) struct LinkArgs {
    #[command(subcommand)]
    command: Option<LinkCommand>,
    /// The beginning of the keys, such as catalog/
    #[arg(required = true, value_parser = ls::prefix)]
    prefix: Option<String>,
    /// The address of `meshwork up --apps` in the other mesh; repeat it for further nodes there
    #[arg(long, required = true, value_name = "URL")]
    from: Vec<String>,
    /// A file with a token from `meshwork token create --link`; - for standard input
    #[arg(long, required = true, value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// Trust only this authority or self-signed certificate, in PEM format
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Print the link as JSON
    #[arg(long)]
    json: bool,
}

#[derive(Debug, Subcommand)]
enum LinkCommand {
    /// List the links with their state and lag
    #[command(visible_alias = "ls")]
    List {
        /// Print the links as JSON
        #[arg(long)]
        json: bool,
    },
    /// Remove a link; its keys stay
    #[command(visible_aliases = ["delete", "rm"])]
    Remove {
        /// The prefix of the link
        #[arg(value_parser = ls::prefix)]
        prefix: String,
        /// The address of the source, if the prefix has several links
        #[arg(long, value_name = "URL")]
        from: Option<String>,
    },
}

pub(crate) fn run(folder: &Path, args: &LinkArgs) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let Some(command) = &args.command else {
        return create(&door, args);
    };
    let MeshLinkList { links } = door.get("links")?;
    match command {
        LinkCommand::List { json: true } => output::json(&links),
        LinkCommand::List { json: false } => list(&links).inspect(|()| note_readers(&door, "")),
        LinkCommand::Remove { prefix, from } => remove(&door, links, prefix, from.as_deref()),
    }
}

fn create(door: &NodeClient, args: &LinkArgs) -> Result<(), Failure> {
    let body = json!({
        "prefix": args.prefix,
        "from": args.from,
        "token": args.token_file.as_deref().map(token_in).transpose()?,
        "ca": args.ca_file.as_deref().map(certificates_in).transpose()?,
    });
    if args
        .from
        .iter()
        .any(|it| it.to_lowercase().starts_with("http://"))
    {
        output::note(
            "warning: with http://, the token and the keys can be read on the way: use https:// unless you trust the network",
        );
    }
    output::person("# checking the source");
    let created = door.post(
        ApiPath::from("links").patient(Duration::from_secs(90)),
        &body,
    );
    let link: MeshLinkStatus =
        created.map_err(|failure| match failure.exit == Exit::Unavailable {
            true => failure
                .hint("repeat the command once the source and a majority of this mesh answer"),
            false => failure,
        })?;
    match args.json {
        true => output::json(&link),
        false => output::line(output::one_line(&format!(
            "linked {} from {}: `meshwork link list` shows the progress",
            link.prefix,
            link.from.join(", ")
        ))),
    }
}

fn text_in(path: &Path) -> Result<String, Failure> {
    meshwork::decode_text(input::read_file(path)?).map_err(input::in_file(path))
}

/// Finds the token among line ends, quotes, comments, or the output of `--json`.
fn token_in(path: &Path) -> Result<String, Failure> {
    let text = text_in(path)?;
    let words = text.split(|it: char| !it.is_ascii_alphanumeric() && it != '_');
    match words
        .filter(|it| it.starts_with("mwt_"))
        .collect::<Vec<_>>()[..]
    {
        [token] => Ok(token.to_owned()),
        _ => Err(Failure::new(
            Exit::Usage,
            format!(
                "{} must contain one token, which begins with mwt_",
                input::name(path)
            ),
        )
        .hint("in the other mesh, run `meshwork token create NAME --link PREFIX > FILE`")),
    }
}

/// Leaves out the rest of the file, such as a private key, because all members get the result.
fn certificates_in(path: &Path) -> Result<String, Failure> {
    let text = text_in(path)?;
    let blocks = text.split_inclusive("-----END CERTIFICATE-----");
    let blocks: Vec<_> = blocks
        .filter_map(|it| it.get(it.rfind("-----BEGIN CERTIFICATE-----")?..))
        .collect();
    match blocks.is_empty() {
        true => Err(Failure::new(
            Exit::Usage,
            format!("{} has no certificate in PEM format", input::name(path)),
        )),
        false => Ok(blocks.join("\n")),
    }
}

fn list(links: &[MeshLinkStatus]) -> Result<(), Failure> {
    if links.is_empty() {
        output::note("# no links; `meshwork link --help` shows how to create one");
        return Ok(());
    }
    let mut table = output::table(["PREFIX", "FROM", "NODE", "STATE", "LAG", "MERGED"]);
    for link in links {
        let state = match link.uncompared {
            left @ 1..4_096 if link.error.is_none() => {
                format!("{}, {}% compared", link.state, (4_096 - left) * 100 / 4_096)
            }
            _ => link.state.to_string(),
        };
        table.add_row([
            output::one_line(&link.prefix),
            output::one_line(&link.from.join(", ")),
            output::one_line(link.node.as_deref().unwrap_or("-")),
            state,
            format!("{:.1} s", Duration::from_millis(link.lag_ms).as_secs_f64()),
            link.merged.to_string(),
        ]);
    }
    output::line(table.trim_fmt())?;
    let mut failing = links.iter().filter(|it| it.error.is_some());
    failing.try_for_each(|link| output::line(output::one_line(&link.to_string())))
}

fn remove(
    door: &NodeClient,
    mut links: Vec<MeshLinkStatus>,
    prefix: &str,
    from: Option<&str>,
) -> Result<(), Failure> {
    let is_meant = |address: &String| from.is_none_or(|it| it.trim_end_matches('/') == address);
    links.retain(|it| it.prefix == prefix && it.from.iter().any(is_meant));
    let (exit, message) = match &links[..] {
        [link] => {
            door.send::<Done>(Method::DELETE, format!("links/{}", link.id), b"")?;
            note_readers(door, prefix);
            return Ok(());
        }
        [] => (Exit::NotFound, "there is no such link"),
        _ => (
            Exit::Usage,
            "several links have this prefix: choose one with --from",
        ),
    };
    Err(Failure::new(exit, message).hint("see `meshwork link list`"))
}

/// Names the tokens by which other meshes can still take the changes under a prefix.
fn note_readers(door: &NodeClient, prefix: &str) {
    let listed: Result<TokenList, Failure> = door.get("tokens");
    for token in listed.iter().flat_map(|it| &it.tokens) {
        let linked = token.may.iter().filter_map(|it| it.strip_prefix("link "));
        for keys in linked.filter(|it| it.starts_with(prefix) || prefix.starts_with(it)) {
            output::note(output::one_line(&format!(
                "# writes and deletions under {keys} reach the mesh with the token {}, until `meshwork token revoke {}`",
                token.name,
                shell_word(&token.id)
            )));
        }
    }
}
