//! `meshwork service`: runs the node as a service of the current user, on machines where no package
//! has installed it as a system service.

use std::path::Path;
use std::time::{Duration, Instant};
use std::{env, path, thread};

use clap::{Args, Subcommand};
use meshwork::internals::doors::answers::Done;
use meshwork::internals::platform::UserService;
use meshwork::setup::Member;
use meshwork_backup::internals::BucketVariables;
use meshwork_node::internals::settings::BackupSettings;

use super::client::NodeClient;
use super::exit::{Exit, Failure};
use super::folder_key::FolderKeyArgs;
use super::output_file::{is_descriptor, unwritable};
use super::{first_start, folder, output};

#[derive(Debug, Subcommand)]
#[command(after_help = "\
Examples:
  meshwork service install
  meshwork service remove")]
pub(crate) enum ServiceCommand {
    /// Start the node now, after a failure, and whenever this machine starts
    Install(InstallArgs),
    /// Stop the node, and no longer start it; its data stays
    Remove,
    /// Start the supervisor in the background
    #[command(hide = true)]
    Detach(FolderKeyArgs),
    /// Run the node, and restart it after a failure
    #[command(hide = true)]
    Supervise(FolderKeyArgs),
}

#[derive(Debug, Args)]
#[command(after_help = "\
Installs a service of your user. On Linux, its log is `journalctl --user -u meshwork`. On macOS and \
Windows, it starts when you log in, and its log is service.log in the data folder. For a service \
of the whole machine with a user of its own, see docs/service.md.

If the node backs up to a bucket, the AWS variables of this shell are saved in bucket.env in the \
data folder.

Examples:
  meshwork service install                     then `meshwork status`
  meshwork --dir /srv/shop service install     another node, as another service
  meshwork service install --print             show the definition, and change nothing")]
pub(crate) struct InstallArgs {
    /// Print the definition of the service, and change nothing
    #[arg(long)]
    print: bool,
    #[command(flatten)]
    key: FolderKeyArgs,
}

/// The time for which `install` waits for the node of an encrypted folder.
const START_MAX: Duration = Duration::from_secs(30);

pub(crate) fn run(folder: &Path, command: &ServiceCommand) -> Result<(), Failure> {
    let service = |key: &FolderKeyArgs| service_of(folder, key);
    match command {
        ServiceCommand::Install(args) => install(&service(&args.key)?, args),
        ServiceCommand::Remove => remove(&service(&FolderKeyArgs::default())?),
        ServiceCommand::Detach(key) => Ok(service(key)?.detach()?),
        ServiceCommand::Supervise(key) => Ok(service(key)?.supervise()?),
    }
}

/// Returns the service for a data folder. The one for the default folder is called `meshwork`.
fn service_of(folder: &Path, key: &FolderKeyArgs) -> Result<UserService, Failure> {
    let (program, folder) = (env::current_exe()?, path::absolute(folder)?);
    let name = match folder::choose(None)? == folder {
        true => "meshwork".to_owned(),
        false => {
            let hash = blake3::hash(folder.as_os_str().as_encoded_bytes());
            format!("meshwork-{}", &hash.to_hex()[..8])
        }
    };
    Ok(UserService {
        name,
        program,
        folder,
        key: key.for_service()?,
    })
}

fn install(service: &UserService, args: &InstallArgs) -> Result<(), Failure> {
    let UserService { name, folder, .. } = service;
    if service.key.is_none() && args.key.applies_to(folder) {
        let message = "a service cannot ask for the passphrase of an encrypted data folder";
        return Err(
            Failure::new(Exit::Usage, message).hint("add --key-file FILE or --key-command COMMAND")
        );
    }
    if let Some(("--key-file", file)) = &service.key
        && (is_descriptor(file) || file.exists() && !file.is_file())
    {
        let message = format!("a service cannot read {} at each start", file.display());
        return Err(Failure::new(Exit::Usage, message)
            .hint("name a regular file, or use --key-command COMMAND"));
    }
    let _unlocked = args.key.unlock(folder)?;
    Member::load(folder).map_err(|error| first_start::failure(folder, &error))?;
    if args.print {
        pass_bucket_variables(service, args)?;
        return output::line(service.definition()?.trim_end());
    }
    let is_there = service.is_installed();
    if !is_there && runs(folder) {
        let text = format!("a node already runs in {}", folder.display());
        return Err(Failure::new(Exit::Refused, text)
            .hint("stop it first with Ctrl-C, where `meshwork up` runs"));
    }
    pass_bucket_variables(service, args)?;
    let starts = service.install();
    // A service that does not start is removed again.
    if starts.is_err() && !is_there {
        drop(service.stop());
        drop(service.remove());
    }
    let (starts, begun) = (starts?, Instant::now());
    // A key that works in this shell can be out of the service's reach.
    while service.key.is_some() && !runs(folder) {
        if begun.elapsed() > START_MAX {
            let message = format!("{name} is installed, but has not started in {START_MAX:?}");
            return Err(Failure::new(Exit::Failed, message).hint(
                "read its log; a key command gets no terminal, working directory or variable of this shell, except PATH",
            ));
        }
        thread::sleep(Duration::from_millis(100));
    }
    output::line(match runs(folder) {
        true => format!("{name} is running, and starts {starts}"),
        false => format!("{name} starts now, and {starts}. Check it with `meshwork status`"),
    })
}

/// Saves the variables of the node's bucket in its data folder. A service does not inherit them,
/// and other users can read its definition.
fn pass_bucket_variables(service: &UserService, args: &InstallArgs) -> Result<(), Failure> {
    let archive = BackupSettings::read(&service.folder)?.backup_to;
    let Some(archive) = archive.filter(|it| it.starts_with("s3://")) else {
        return Ok(());
    };
    let (file, variables) = (
        service.folder.join(BucketVariables::FILE),
        BucketVariables::of_environment(),
    );
    let state = if file.exists() {
        "The file exists, and stays unchanged"
    } else if !variables.has_credentials() {
        "Backups fail until you write AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY there"
    } else if service.key.is_some() && variables.get("AWS_SECRET_ACCESS_KEY").is_some() {
        "The file is not encrypted, so the key of this shell is not saved. Backups fail until you \
         name a role, a profile or a key there"
    } else if args.print {
        "Write the file, or install without --print"
    } else {
        variables
            .save(&service.folder)
            .map_err(|error| unwritable(&file.to_string_lossy(), &error))?;
        match variables.get("AWS_SESSION_TOKEN") {
            Some(_) => {
                "The key of this shell is now saved there, but will expire: use a role or a lasting key"
            }
            None => "The variables of this shell are now saved there",
        }
    };
    output::note(format_args!(
        "# the service reads the credentials for {archive} from {}. {state} (docs/buckets.md)",
        file.display()
    ));
    Ok(())
}

fn remove(service: &UserService) -> Result<(), Failure> {
    let (name, folder) = (&service.name, service.folder.display());
    if !service.is_installed() {
        return Err(Failure::new(
            Exit::NotFound,
            format!("there is no service for {folder}"),
        ));
    }
    service.stop()?;
    service.remove()?;
    output::line(format_args!(
        "{name} is stopped. The data stays in {folder}"
    ))
}

fn runs(folder: &Path) -> bool {
    let door = NodeClient::open(folder);
    door.is_ok_and(|door| door.get::<Done>("status").is_ok())
}
