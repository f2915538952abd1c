//! The options for backups in the format of `age`.

use std::path::{Path, PathBuf};

use clap::Args;
use meshwork_backup::{Identities, Recipients};
use zeroize::Zeroizing;

use super::exit::{Exit, Failure};
use super::folder_key::read_secret;
use super::output_file::{OutputFile, Overwrite};
use super::{input, output};

#[derive(Clone, Debug, Args)]
pub(crate) struct RecipientArgs {
    /// Encrypt the file for this public key from `age-keygen` (age1...); can be repeated
    #[arg(long, value_name = "RECIPIENT")]
    encrypt_to: Vec<String>,
    /// Write the backup without encryption, although the data folder is encrypted
    #[arg(long, conflicts_with = "encrypt_to")]
    plain: bool,
}

#[derive(Debug, Args)]
pub(crate) struct IdentityArgs {
    /// A file from `age-keygen` with the secret key for an encrypted backup; can be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
}

impl RecipientArgs {
    /// Returns the recipients for a backup of the node in a data folder.
    pub(super) fn load(&self, folder: &Path) -> Result<Recipients, Failure> {
        if self.plain {
            return Ok(Recipients::plain());
        }

        let recipients = Recipients::new(self.encrypt_to.clone())?;
        recipients.check(folder)?;
        Ok(recipients)
    }

    /// Creates the file of a backup, unless its name promises an encryption that is not requested.
    pub(super) fn create(&self, path: &Path, overwrite: Overwrite) -> Result<OutputFile, Failure> {
        let is_unasked = self.encrypt_to.is_empty() && !self.plain;
        if is_unasked && path.extension().is_some_and(|it| it == "age") {
            let name = output::one_line(&path.to_string_lossy());
            let message = format!("despite its name, {name} would not be encrypted");
            return Err(Failure::new(Exit::Usage, message).hint("add --encrypt-to age1..."));
        }
        OutputFile::create(path, overwrite)
    }
}

impl IdentityArgs {
    pub(super) fn load(&self) -> Result<Identities, Failure> {
        let mut identities = Identities::default();
        for path in &self.identity {
            let name = input::name(path);
            let bytes = read_secret(input::open(path)?).map_err(input::unreadable(&name))?;
            let text = Zeroizing::new(input::text(bytes.to_vec()).unwrap_or_default());
            identities.add(&name, &text)?;
        }
        Ok(identities)
    }
}
