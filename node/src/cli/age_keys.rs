//! The options for backups in the format of `age`.

use std::path::{Path, PathBuf};

use clap::Args;
use meshwork_backup::{Identities, Recipients};
use zeroize::Zeroizing;

use super::exit::Failure;
use super::folder_key::read_secret;
use super::output_file::{OutputFile, Overwrite};
use super::{input, output};

#[derive(Clone, Debug, Args)]
pub(crate) struct RecipientArgs {
    /// Encrypt the file for this public key from `age-keygen` (age1...); can be repeated
    #[arg(long, value_name = "RECIPIENT")]
    encrypt_to: Vec<String>,
}

#[derive(Debug, Args)]
pub(crate) struct IdentityArgs {
    /// A file from `age-keygen` with the secret key for an encrypted backup; can be repeated
    #[arg(long, value_name = "FILE")]
    identity: Vec<PathBuf>,
}

impl RecipientArgs {
    pub(super) fn load(&self) -> Result<Recipients, Failure> {
        Ok(Recipients::new(self.encrypt_to.clone())?)
    }

    pub(super) fn warn_if_plain(&self, folder: &Path) {
        if self.encrypt_to.is_empty() && meshwork::encryption::is_encrypted(folder) {
            output::note(
                "# unlike the data folder, this backup is not encrypted: see --encrypt-to",
            );
        }
    }

    /// Creates the file of a backup, and warns if its name promises an encryption that is not requested.
    pub(super) fn create(&self, path: &Path, overwrite: Overwrite) -> Result<OutputFile, Failure> {
        if self.encrypt_to.is_empty() && path.extension().is_some_and(|it| it == "age") {
            output::note(format_args!(
                "# {} is NOT encrypted: add --encrypt-to age1...",
                path.display()
            ));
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
