//! Backups in the format of `age` (<https://age-encryption.org/v1>).

use std::collections::BTreeSet;
use std::io::{self, BufReader, Cursor, Read, Write};
use std::path::Path;
use std::sync::Arc;

use age::armor::ArmoredReader;
use age::stream::StreamWriter;
use age::{DecryptError, Decryptor, Encryptor, Identity, IdentityFile, Recipient};

use crate::error::{BackupError, FailureKind, unreadable};

/// The public keys for which a backup is encrypted. The default has none, and an encrypted node
/// refuses it.
#[derive(Clone, Debug, Default)]
pub struct Recipients {
    encrypt_to: Vec<String>,
    allows_plain: bool,
}

/// The file of a new backup.
#[allow(missing_docs, missing_debug_implementations, reason = "internal")]
pub enum BackupWriter<W: Write> {
    Plain(W),
    Encrypted(StreamWriter<W>),
}

/// The secret keys that may open a backup. The default has none.
#[derive(Clone, Default)]
pub struct Identities(Vec<Arc<dyn Identity + Send + Sync>>);

/// Ends a stream early, for as long as it has a budget.
struct BoundedHeader<R>(R, std::rc::Rc<std::cell::Cell<u64>>);

/// The header of `age` has less than 2 KiB for each recipient.
const HEADER_BYTES_MAX: u64 = 256 << 10;

impl<R: Read> Read for BoundedHeader<R> {
    fn read(&mut self, into: &mut [u8]) -> io::Result<usize> {
        let bytes = self.0.by_ref().take(self.1.get()).read(into)?;
        self.1.set(self.1.get() - bytes as u64);
        Ok(bytes)
    }
}

impl std::fmt::Debug for Identities {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Identities").finish_non_exhaustive()
    }
}

impl Recipients {
    /// Checks public keys as `age-keygen` prints them.
    pub fn new(encrypt_to: Vec<String>) -> Result<Self, BackupError> {
        let recipients = Self {
            encrypt_to,
            allows_plain: false,
        };
        recipients.encrypt(Vec::new()).map(|_| recipients)
    }

    /// Asks for a backup without encryption, also from an encrypted node.
    #[must_use]
    pub const fn plain() -> Self {
        Self {
            encrypt_to: Vec::new(),
            allows_plain: true,
        }
    }

    /// Refuses a plain backup of an encrypted data folder, unless it is [asked for](Self::plain).
    pub fn check(&self, folder: &Path) -> Result<(), BackupError> {
        if !self.is_empty() || self.allows_plain || !meshwork_node::encryption::is_encrypted(folder)
        {
            return Ok(());
        }

        let message = "the data folder is encrypted, and the backup would not be";
        let hint = "add --encrypt-to age1..., or --plain for a backup without encryption";
        Err(BackupError::new(FailureKind::Usage, message).hint(hint))
    }

    /// Returns the same text for the same set of keys.
    pub(crate) fn canonical(&self) -> String {
        let keys = self.encrypt_to.iter().map(|it| it.trim().to_lowercase());
        keys.collect::<BTreeSet<_>>().into_iter().collect()
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.encrypt_to.is_empty()
    }

    /// Encrypts bytes, if there are recipients.
    pub(crate) fn encrypt(&self, bytes: Vec<u8>) -> Result<Vec<u8>, BackupError> {
        if self.is_empty() {
            return Ok(bytes);
        }
        let room = Vec::with_capacity(bytes.len() + (8 << 10));
        let mut stream = self.encryptor()?.wrap_output(room)?;
        stream.write_all(&bytes)?;
        Ok(stream.finish()?)
    }

    fn encryptor(&self) -> Result<Encryptor, BackupError> {
        let recipients: Result<Vec<_>, _> = self
            .encrypt_to
            .iter()
            .map(|it| recipient(it.trim()))
            .collect();
        Encryptor::with_recipients(recipients?.iter().map(|it| &**it)).map_err(BackupError::failed)
    }
}

/// Creates a pair of keys that exists only in memory, for a temporary file.
#[expect(deprecated, reason = "the file does not outlast the process")]
pub(crate) fn ephemeral_keys() -> (Recipients, Identities) {
    let secret = age::x25519::Identity::generate();
    let recipients = Recipients {
        encrypt_to: vec![secret.to_public().to_string()],
        allows_plain: false,
    };
    (recipients, Identities(vec![Arc::new(secret)]))
}

/// Encrypts a stream, if there are recipients.
pub fn encrypting<W: Write>(
    recipients: &Recipients,
    to: W,
) -> Result<BackupWriter<W>, BackupError> {
    Ok(match recipients.is_empty() {
        true => BackupWriter::Plain(to),
        false => BackupWriter::Encrypted(recipients.encryptor()?.wrap_output(to)?),
    })
}

/// The error does not repeat the text, which may be a secret key.
#[expect(deprecated, reason = "`age-keygen` creates X25519 keys by default")]
fn recipient(text: &str) -> Result<Box<dyn Recipient>, BackupError> {
    match (
        text.parse::<age::x25519::Recipient>(),
        text.parse::<age::pq::Recipient>(),
    ) {
        (Ok(classic), _) => Ok(Box::new(classic)),
        (_, Ok(hybrid)) => Ok(Box::new(hybrid)),
        _ => Err(BackupError::new(
            FailureKind::Usage,
            "--encrypt-to needs a whole public key, as `age-keygen -y FILE` prints it",
        )
        .hint("for SSH keys, plugins and passphrases, use a pipe: `meshwork backup - | age ...`")),
    }
}

impl<W: Write> BackupWriter<W> {
    /// Ends the encrypted stream, and returns its file.
    pub fn finish(self) -> io::Result<W> {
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

impl<W: Write> Write for BackupWriter<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.inner().write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.inner().flush()
    }
}

impl Identities {
    /// Adds the keys in the text of a file from `age-keygen`. `name` stands for it in messages.
    pub fn add(&mut self, name: &str, text: &str) -> Result<(), BackupError> {
        let lines = text
            .split(['\r', '\n'])
            .filter_map(|line| IdentityFile::from_buffer(line.trim().as_bytes()).ok());
        let before = self.0.len();
        self.0.extend(
            lines
                .flat_map(|line| line.into_identities().unwrap_or_default())
                .map(Arc::from),
        );
        if self.0.len() == before {
            return Err(BackupError::new(
                FailureKind::Usage,
                format!("{name} has no secret key (AGE-SECRET-KEY-...)"),
            )
            .hint(OTHER_KEYS));
        }
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Returns the plain bytes of a backup. Reading them fails where the file was changed or cut off.
pub fn decrypting(
    keys: &Identities,
    name: &str,
    mut from: impl Read + 'static,
) -> Result<Box<dyn Read>, BackupError> {
    let mut head = Vec::new();
    from.by_ref()
        .take(14)
        .read_to_end(&mut head)
        .map_err(unreadable(name))?;
    let is_encrypted = head == b"age-encryption" || head == b"-----BEGIN AGE";
    let from = Cursor::new(head).chain(from);
    let refused = |why: &str| BackupError::new(FailureKind::Refused, format!("{name} {why}"));
    match (is_encrypted, keys.0.is_empty()) {
        (false, true) => return Ok(Box::new(from)),
        (false, false) => {
            return Err(refused("is not encrypted with age")
                .hint("if you expect a plain backup, leave out --identity"));
        }
        (true, true) => {
            return Err(refused("is encrypted").hint(format!("add --identity FILE; {OTHER_KEYS}")));
        }
        (true, false) => {}
    }
    let budget = std::rc::Rc::new(std::cell::Cell::new(HEADER_BYTES_MAX));
    let from = BoundedHeader(from, budget.clone());
    let decryptor = Decryptor::new_buffered(ArmoredReader::new(BufReader::new(from)));
    budget.set(u64::MAX);
    match decryptor.and_then(|it| it.decrypt(keys.0.iter().map(|it| &**it as &dyn Identity))) {
        Ok(plain) => Ok(Box::new(plain)),
        Err(DecryptError::NoMatchingKeys) => {
            Err(refused("is encrypted for another key than that of --identity").hint(OTHER_KEYS))
        }
        Err(error) => Err(refused(&format!("is damaged: {error}"))),
    }
}

const OTHER_KEYS: &str =
    "for SSH keys, plugins and passphrases, decrypt the file with `age -d` first";
