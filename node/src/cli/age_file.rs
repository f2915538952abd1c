//! Backups in the format of `age` (<https://age-encryption.org/v1>).

use std::collections::BTreeSet;
use std::io::{self, BufReader, Cursor, Read, Write};
use std::path::{Path, PathBuf};

use age::armor::ArmoredReader;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};
use clap::Args;
use zeroize::Zeroizing;

use super::exit::{Exit, Failure};
use super::folder_key::read_secret;
use super::output_file::{OutputFile, Overwrite, unwritable};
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

/// The file of a new backup.
pub(super) enum BackupWriter {
    Plain(OutputFile),
    Encrypted(StreamWriter<OutputFile>),
}

/// The secret keys that may open a backup.
pub(super) struct Identities(Vec<Box<dyn Identity + Send + Sync>>);

impl RecipientArgs {
    pub(super) const fn new(encrypt_to: Vec<String>) -> Self {
        Self { encrypt_to }
    }

    /// Returns the same text for the same set of keys.
    pub(super) fn canonical(&self) -> String {
        let keys = self.encrypt_to.iter().map(|it| it.trim().to_lowercase());
        keys.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.encrypt_to.is_empty()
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

    /// Encrypts bytes, if there are recipients.
    pub(super) fn encrypt(&self, bytes: Vec<u8>) -> Result<Vec<u8>, Failure> {
        if self.is_empty() {
            return Ok(bytes);
        }
        let room = Vec::with_capacity(bytes.len() + (8 << 10));
        let mut stream = self.encryptor()?.wrap_output(room)?;
        stream.write_all(&bytes)?;
        Ok(stream.finish()?)
    }

    fn encryptor(&self) -> Result<Encryptor, Failure> {
        let recipients: Result<Vec<_>, _> = self
            .encrypt_to
            .iter()
            .map(|it| recipient(it.trim()))
            .collect();
        Ok(Encryptor::with_recipients(
            recipients?.iter().map(|it| &**it),
        )?)
    }

    pub(super) fn wrap(&self, file: OutputFile) -> Result<BackupWriter, Failure> {
        if self.encrypt_to.is_empty() {
            return Ok(BackupWriter::Plain(file));
        }
        let encryptor = self.encryptor()?;
        let name = file.name().to_owned();
        encryptor
            .wrap_output(file)
            .map(BackupWriter::Encrypted)
            .map_err(|error| unwritable(&name, &error))
    }
}

/// The error does not repeat the text, which may be a secret key.
#[expect(deprecated, reason = "`age-keygen` creates X25519 keys by default")]
fn recipient(text: &str) -> Result<Box<dyn Recipient>, Failure> {
    match (
        text.parse::<age::x25519::Recipient>(),
        text.parse::<age::pq::Recipient>(),
    ) {
        (Ok(classic), _) => Ok(Box::new(classic)),
        (_, Ok(hybrid)) => Ok(Box::new(hybrid)),
        _ => Err(Failure::new(
            Exit::Usage,
            "--encrypt-to needs a whole public key, as `age-keygen -y FILE` prints it",
        )
        .hint("for SSH keys, plugins and passphrases, use a pipe: `meshwork backup - | age ...`")),
    }
}

impl BackupWriter {
    /// Ends the encrypted stream, and returns its file.
    pub(super) fn finish(self) -> io::Result<OutputFile> {
        match self {
            Self::Plain(file) => Ok(file),
            Self::Encrypted(stream) => stream.finish(),
        }
    }

    fn inner(&mut self) -> &mut dyn Write {
        match self {
            Self::Plain(file) => file,
            Self::Encrypted(stream) => stream,
        }
    }
}

impl Write for BackupWriter {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner().flush()
    }
}

impl IdentityArgs {
    pub(super) fn load(&self) -> Result<Identities, Failure> {
        let mut identities = Vec::new();
        for path in &self.identity {
            let name = input::name(path);
            let bytes = read_secret(input::open(path)?).map_err(input::unreadable(&name))?;
            let text = Zeroizing::new(input::text(bytes.to_vec()).unwrap_or_default());
            let lines = text
                .split(['\r', '\n'])
                .filter_map(|line| IdentityFile::from_buffer(line.trim().as_bytes()).ok());
            let found: Vec<_> = lines
                .flat_map(|line| line.into_identities().unwrap_or_default())
                .collect();
            if found.is_empty() {
                return Err(Failure::new(
                    Exit::Usage,
                    format!("{name} has no secret key (AGE-SECRET-KEY-...)"),
                )
                .hint(OTHER_KEYS));
            }
            identities.extend(found);
        }
        Ok(Identities(identities))
    }
}

impl Identities {
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the plain bytes of a backup. Reading them fails where the file was changed or cut off.
    pub(super) fn open(
        &self,
        name: &str,
        mut from: impl Read + 'static,
    ) -> Result<Box<dyn Read>, Failure> {
        let mut head = Vec::new();
        from.by_ref()
            .take(14)
            .read_to_end(&mut head)
            .map_err(input::unreadable(name))?;
        let is_encrypted = head == b"age-encryption" || head == b"-----BEGIN AGE";
        let from = Cursor::new(head).chain(from);
        let refused = |why: &str| Failure::new(Exit::Refused, format!("{name} {why}"));
        match (is_encrypted, self.0.is_empty()) {
            (false, true) => return Ok(Box::new(from)),
            (false, false) => {
                return Err(refused("is not encrypted with age")
                    .hint("if you expect a plain backup, leave out --identity"));
            }
            (true, true) => {
                return Err(
                    refused("is encrypted").hint(format!("add --identity FILE; {OTHER_KEYS}"))
                );
            }
            (true, false) => {}
        }
        let decryptor = Decryptor::new_buffered(ArmoredReader::new(BufReader::new(from)));
        match decryptor.and_then(|it| it.decrypt(self.0.iter().map(|it| &**it as &dyn Identity))) {
            Ok(plain) => Ok(Box::new(plain)),
            Err(DecryptError::NoMatchingKeys) => Err(refused(
                "is encrypted for another key than that of --identity",
            )
            .hint(OTHER_KEYS)),
            Err(error) => Err(refused(&format!("is damaged: {error}"))),
        }
    }
}

const OTHER_KEYS: &str =
    "for SSH keys, plugins and passphrases, decrypt the file with `age -d` first";
