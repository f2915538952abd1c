//! `meshwork dev`: a node for the development of web apps.

mod starter;

use std::fs;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};

use clap::Args;
use meshwork::Mesh;
use meshwork::internals::doors::answers::tokens::TokenAnswer;
use meshwork::internals::doors::http::{AppsConfig, Http, HttpConfig};
use meshwork::setup::{self, Member, SetupOptions};
use meshwork_server::internals::TrialIssuer;
use serde_json::json;

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::logging::{self, LogForm};
use super::signals::Signals;
use super::{first_start, output, up};

#[derive(Debug, Args)]
#[command(after_help = "\
The node is a mesh of its own, and listens only on 127.0.0.1. Pages of any origin can use it with \
the printed token, which may write all keys. Its data and its token stay for the next start. Without \
--dir, its folder is meshwork-dev, beside the usual data folder.

Examples:
  meshwork dev                  prints a page with a shared text
  meshwork dev > index.html     saves the page, to open it in two tabs
  meshwork dev --user ann --user bob    also prints tokens of two users, to try sharing
  meshwork dev --new visits     writes an app with sign-in that also starts offline")]
pub(crate) struct DevArgs {
    /// Write a starter app for Vite into this new or empty folder, and start no node
    #[arg(long, value_name = "DIR", conflicts_with_all = ["port", "user", "grant"])]
    new: Option<PathBuf>,
    /// The port for web pages, or 0 for any free one
    #[arg(long, default_value_t = 7119)]
    port: u16,
    /// Print a token that signs this user in, without an identity provider; can be repeated
    #[arg(long, value_name = "NAME")]
    user: Vec<String>,
    /// The rights of these users, as for `meshwork up`; can be repeated
    #[arg(long, default_value = "share projects/", requires = "user")]
    grant: Vec<String>,
}

/// The name of the mesh, and of its default folder.
const NAME: &str = "meshwork-dev";

pub(crate) fn run(named: Option<&Path>, args: &DevArgs) -> Result<(), Failure> {
    if let Some(app) = &args.new {
        return starter::write(app);
    }

    let chosen = super::folder::choose(named)?;
    let folder = &if named.is_some() {
        chosen
    } else {
        chosen.with_file_name(NAME)
    };
    logging::start(logging::DEFAULT, LogForm::Text)?;
    if first_start::is_nobodys(folder) {
        let options = SetupOptions {
            listen: Some(loopback(0)),
            http: Some(loopback(0)),
            voter: true,
            ..SetupOptions::default()
        };
        setup::found(folder, NAME, &options).map_err(super::setup::failure)?;
    }
    let member = Member::load(folder).map_err(|error| first_start::failure(folder, &error))?;
    if member.mesh_name != NAME {
        let message = format!(
            "{} has a node that is not for development",
            folder.display()
        );
        return Err(Failure::new(Exit::Refused, message).hint("name an empty folder with --dir"));
    }
    tokio::runtime::Runtime::new()?.block_on(async {
        let signals = Signals::listen()?;
        let mesh = Mesh::builder(folder).listen(loopback(0)).start().await;
        let mesh = mesh.map_err(|error| up::failure(folder, &error))?;
        let served = serve(folder, &mesh, args, signals).await;
        mesh.stop().await;
        served
    })
}

async fn serve(
    folder: &Path,
    mesh: &Mesh,
    args: &DevArgs,
    mut signals: Signals,
) -> Result<(), Failure> {
    let not_started = |error| up::not_started(error, "--port");
    let mut config = AppsConfig::new(folder.into(), loopback(args.port));
    config.origins = vec!["*".into()];
    let local = HttpConfig {
        folder: folder.into(),
        listen: loopback(0),
        faults: false,
    };
    let local = Http::start(mesh.clone(), local).map_err(not_started)?;
    let served = async {
        let issuer = TrialIssuer::new(&fs::read(folder.join("door.token"))?);
        if !args.user.is_empty() {
            let sign_in = issuer.config(&args.grant);
            config.sign_in =
                Some(sign_in.map_err(|error| Failure::new(Exit::Usage, error.to_string()))?);
        }
        let apps = Http::start_for_apps(mesh, config).map_err(not_started)?;
        for user in &args.user {
            output::note(format_args!("# {user}: {}", issuer.token(user)));
        }
        introduce(folder, &apps.url())?;
        let ended = tokio::select! {
            () = signals.next() => Ok(()),
            ended = mesh.ended() => up::end(&ended),
        };
        apps.stop().await;
        ended
    };
    let served = served.await;
    local.stop().await;
    served
}

fn introduce(folder: &Path, url: &str) -> Result<(), Failure> {
    let token = token(folder)?;
    output::line(format_args!(
        r#"<!doctype html>
<textarea aria-label="Note" rows="12" cols="60"></textarea>
<script type="module">
  import {{ Meshwork }} from "{url}/meshwork.js";
  const token = "{token}";
  const mesh = await Meshwork.open({{ url: "{url}", token, keep: ["app/"] }});
  mesh.text("app/note").bind(document.querySelector("textarea"));
</script>"#
    ))?;
    output::note(format_args!(
        "# the node runs at {url} until Ctrl-C: save the page as index.html, and open it in two tabs\n\
         # its dashboard: meshwork --dir \"{}\" open",
        folder.display()
    ));
    Ok(())
}

/// Returns the same token at each start, because pages contain it, and it names their replicas.
fn token(folder: &Path) -> Result<String, Failure> {
    let path = folder.join("dev.token");
    if let Some(token) = fs::read_to_string(&path).ok().filter(|it| !it.is_empty()) {
        return Ok(token.trim().into());
    }
    // The name differs from that of a token whose file was lost.
    let name = format!("dev-{}", std::process::id());
    let terms = json!({"name": name, "write": ["*"], "valid_ms": null});
    let made: TokenAnswer = NodeClient::open(folder)?.post("tokens", &terms)?;
    let token = made.token.unwrap_or_default();
    fs::write(path, &token)?;
    Ok(token)
}

fn loopback(port: u16) -> SocketAddr {
    (Ipv4Addr::LOCALHOST, port).into()
}
