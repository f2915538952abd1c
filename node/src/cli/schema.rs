//! `meshwork schema`.

use std::path::{Path, PathBuf};

use clap::Subcommand;
use meshwork::internals::doors::answers::Done;
use meshwork::internals::doors::answers::schemas::{MisfitList, SchemaList, SchemaSet};
use meshwork_node::internals::quotas::with_stars;
use ureq::http::Method;

use super::api_path::ApiPath;
use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::{input, output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork schema set 'users/*/visits/' visit.schema.json
  meshwork schema show
  meshwork schema remove 'users/*/visits/'")]
pub(crate) enum SchemaCommand {
    /// Set a schema on all nodes, and list the stored records that do not fit
    Set {
        /// A prefix, in which * or a name in braces stands for any text up to the next slash
        pattern: String,
        /// A file with a JSON Schema; - is standard input
        file: PathBuf,
    },
    /// List the patterns, or print the schema of a pattern
    Show {
        /// The pattern
        pattern: Option<String>,
    },
    /// Remove a schema; its records stay
    #[command(visible_alias = "rm")]
    Remove {
        /// The pattern, as `meshwork schema show` lists it
        pattern: String,
    },
}

pub(crate) fn run(folder: &Path, command: &SchemaCommand) -> Result<(), Failure> {
    let door = NodeClient::open(folder)?;
    let path = |pattern: &str| ApiPath::from("schemas").with("pattern", pattern);
    match command {
        SchemaCommand::Set { pattern, file } => {
            let json = input::json(input::read_file(file)?, &input::name(file))?;
            let set: SchemaSet = door.send(Method::PUT, path(pattern), json.as_bytes())?;
            for warning in set.warnings {
                output::note(format_args!("warning: {}", output::one_line(&warning)));
            }
            output::note("The schema is set.");
            super::quota::report_matches(set.matches);
            report(&door, pattern)
        }
        SchemaCommand::Show { pattern } => {
            let SchemaList { schemas, .. } = door.get("schemas")?;
            let Some(pattern) = pattern else {
                if schemas.is_empty() {
                    output::note("The mesh has no schemas.");
                }
                return schemas
                    .iter()
                    .try_for_each(|it| output::line(output::one_line(&it.pattern)));
            };
            match schemas.iter().find(|it| it.pattern == with_stars(pattern)) {
                Some(found) => output::json(&found.schema),
                None => Err(Failure::new(Exit::NotFound, "this pattern has no schema")
                    .hint("list the patterns: `meshwork schema show`")),
            }
        }
        SchemaCommand::Remove { pattern } => door
            .send(Method::DELETE, path(pattern), b"")
            .map(|Done {}| ()),
    }
}

fn report(door: &NodeClient, pattern: &str) -> Result<(), Failure> {
    let (mut after, mut checked, mut misfits, mut is_partial) = (None::<String>, 0, 0, false);
    loop {
        let path = ApiPath::from("schemas/misfits").with("pattern", pattern);
        let page: MisfitList = door.get(path.with_some("after", after.as_ref()))?;
        for it in &page.misfits {
            output::line(output::one_line(&format!("{}: {}", it.key, it.message)))?;
        }
        checked += page.checked;
        misfits += page.misfits.len();
        is_partial |= page.partial;
        after = page.next;
        if after.is_none() {
            break;
        }
    }
    output::note(format_args!(
        "Stored records that do not fit: {misfits} of {checked}."
    ));
    if is_partial {
        output::note("Some records could not be read: repeat this when all members are online.");
    }
    Ok(())
}
