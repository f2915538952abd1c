//! Secret keys of nodes and meshes, and their files.

use std::fmt;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};

use data_encoding::BASE64URL_NOPAD;
use ed25519_dalek::{Signature, Signer, SigningKey, VerifyingKey};
use meshwork_membership::NodeId;
use zeroize::{Zeroize, Zeroizing};

use super::MeshId;
use crate::platform::{explained, write_new};

/// An ed25519 key pair, which identifies a node or a mesh.
///
/// The secret is wiped from memory when the pair is dropped, and `Debug` never prints it.
///
/// # Examples
/// ```
/// use meshwork_base::admission::Keypair;
///
/// let node = Keypair::generate()?;
/// assert!(!format!("{node:?}").contains("secret"));
/// # Ok::<(), meshwork_base::admission::NoEntropy>(())
/// ```
#[derive(Clone)]
pub struct Keypair(SigningKey);

/// The operating system provided no random bytes.
///
/// Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("the operating system gave no random bytes")]
pub struct NoEntropy(#[source] getrandom::Error);

/// The purpose of a key file.
///
/// It is written into the file, so that a mesh key is never used as the key of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyPurpose {
    /// The identity of a node.
    Node,
    /// The identity of a mesh.
    Mesh,
}

/// A key file could not be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeyFile {
    /// The file exists. Saving never overwrites a key, because its identity would be lost. Choose
    /// another path, or move the file away.
    #[error("{path} exists already, and keys are never overwritten")]
    Exists {
        /// The file.
        path: PathBuf,
    },
    /// All users of the machine can read the file. The key was not loaded; run `chmod 600` on the
    /// file.
    #[error("{path}: other users can read this key (mode {mode:o}). Run `{}`", crate::platform::how_to_protect(.path))]
    Exposed {
        /// The file.
        path: PathBuf,
        /// Its permission bits.
        mode: u32,
    },
    /// The file does not contain a key, or contains one for the other purpose. Specify the right
    /// file, or restore it from a copy.
    #[error("{path}: not a {purpose:?} key")]
    Malformed {
        /// The file.
        path: PathBuf,
        /// The expected purpose.
        purpose: KeyPurpose,
    },
    /// The operating system returned an error.
    #[error("{path}: cannot read or write the key")]
    Io {
        /// The file.
        path: PathBuf,
        /// The error.
        #[source]
        source: io::Error,
    },
}

impl Keypair {
    /// Generates a key pair from the random source of the operating system.
    ///
    /// # Errors
    /// [`NoEntropy`] if the source is unavailable.
    pub fn generate() -> Result<Self, NoEntropy> {
        random().map(|seed: Zeroizing<[u8; 32]>| Self::from_secret(&seed))
    }

    /// Creates the key pair of a secret.
    ///
    /// The same secret always results in the same pair.
    #[must_use]
    pub fn from_secret(secret: &[u8; 32]) -> Self {
        Self(SigningKey::from_bytes(secret))
    }

    /// Returns the secret, for transports that create their own signatures.
    pub fn secret(&self) -> Zeroizing<[u8; 32]> {
        Zeroizing::new(self.0.to_bytes())
    }

    /// Returns the public key as the identity of a node.
    #[must_use]
    pub fn node_id(&self) -> NodeId {
        NodeId::from_bytes(self.0.verifying_key().to_bytes())
    }

    /// Returns the public key as the identity of a mesh.
    #[must_use]
    pub fn mesh_id(&self) -> MeshId {
        MeshId::from_bytes(self.0.verifying_key().to_bytes())
    }

    /// Signs `message`.
    pub(super) fn sign(&self, message: &[u8]) -> [u8; 64] {
        self.0.sign(message).to_bytes()
    }

    /// Writes the secret durably to a new file that only its owner may read (mode 0600 on Unix).
    ///
    /// # Errors
    /// [`KeyFile::Exists`] if the file exists, and [`KeyFile::Io`] for any other failure.
    pub fn save_new(&self, path: &Path, purpose: KeyPurpose) -> Result<(), KeyFile> {
        save_text(path, &purpose.text_of(self))
    }

    /// Loads a key that [`save_new`](Self::save_new) wrote.
    ///
    /// # Errors
    /// [`KeyFile::Exposed`] if all users may read the file, [`KeyFile::Malformed`] if it has other
    /// contents, and [`KeyFile::Io`] if it cannot be read.
    pub fn load(path: &Path, purpose: KeyPurpose) -> Result<Self, KeyFile> {
        let text = read_text(path, FILE_BYTES_MAX)?;
        purpose.parse(&text).ok_or_else(|| KeyFile::Malformed {
            path: path.into(),
            purpose,
        })
    }
}

impl fmt::Debug for Keypair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Keypair({:.8})", self.node_id())
    }
}

impl KeyPurpose {
    const fn header(self) -> &'static str {
        match self {
            Self::Node => "meshwork-node-key-1:",
            Self::Mesh => "meshwork-mesh-key-1:",
        }
    }

    /// Returns the contents of a key file.
    pub fn text_of(self, key: &Keypair) -> Zeroizing<String> {
        let mut text = Zeroizing::new(String::from(self.header()));
        BASE64URL_NOPAD.encode_append(key.secret().as_slice(), &mut text);
        text.push('\n');
        text
    }

    /// Reads the contents of a key file.
    pub fn parse(self, text: &str) -> Option<Keypair> {
        let digits = text.trim_end().strip_prefix(self.header())?;
        let bytes = Zeroizing::new(BASE64URL_NOPAD.decode(digits.as_bytes()).ok()?);
        let secret = Zeroizing::new(<[u8; 32]>::try_from(bytes.as_slice()).ok()?);
        Some(Keypair::from_secret(&secret))
    }
}

/// Whether `signature` is a signature of `message` by `signer`. Returns false if `signer` is not a
/// valid key.
///
/// The verification is strict: it refuses keys of small order, and signatures that a third party
/// has altered.
pub(super) fn verify(signer: &[u8; 32], message: &[u8], signature: &[u8; 64]) -> bool {
    VerifyingKey::from_bytes(signer)
        .and_then(|key| key.verify_strict(message, &Signature::from_bytes(signature)))
        .is_ok()
}

/// Returns random bytes that are wiped when dropped.
pub fn random<const N: usize>() -> Result<Zeroizing<[u8; N]>, NoEntropy> {
    let mut bytes = Zeroizing::new([0; N]);
    getrandom::fill(bytes.as_mut_slice()).map_err(NoEntropy)?;
    Ok(bytes)
}

pub(super) fn save_text(path: &Path, text: &str) -> Result<(), KeyFile> {
    let written = write_new(path, text.as_bytes());
    written.map_err(
        |source| match source.kind() == io::ErrorKind::AlreadyExists {
            true => KeyFile::Exists { path: path.into() },
            false => KeyFile::Io {
                path: path.into(),
                source: explained(path, source),
            },
        },
    )
}

/// Reads the beginning of a private file. The result is empty if the file is not text.
pub(super) fn read_text(path: &Path, bytes_max: usize) -> Result<Zeroizing<String>, KeyFile> {
    let io = |source| KeyFile::Io {
        path: path.into(),
        source: explained(path, source),
    };
    let file = File::open(path).map_err(io)?;
    refuse_exposed(&file, path)?;
    let mut text = Zeroizing::new(String::with_capacity(bytes_max));
    match file.take(bytes_max as u64).read_to_string(&mut text) {
        Ok(_) => {}
        Err(error) if error.kind() == io::ErrorKind::InvalidData => text.zeroize(),
        Err(error) => return Err(io(error)),
    }
    Ok(text)
}

fn refuse_exposed(file: &File, path: &Path) -> Result<(), KeyFile> {
    let exposed = crate::platform::exposed_mode(file).map_err(|source| KeyFile::Io {
        path: path.into(),
        source,
    })?;
    // A key on a USB stick is protected by the stick, and no command could change its mode.
    match exposed.filter(|_| crate::platform::has_own_mode(file)) {
        None => Ok(()),
        Some(mode) => Err(KeyFile::Exposed {
            path: path.into(),
            mode,
        }),
    }
}

/// Longer than any key file.
const FILE_BYTES_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_key_loads_and_is_never_overwritten() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        let key = Keypair::generate().unwrap();
        key.save_new(&path, KeyPurpose::Node).unwrap();
        let loaded = Keypair::load(&path, KeyPurpose::Node).unwrap();
        assert_eq!(loaded.node_id(), key.node_id());
        let again = key.save_new(&path, KeyPurpose::Node);
        assert!(matches!(again, Err(KeyFile::Exists { .. })));
        let as_mesh = Keypair::load(&path, KeyPurpose::Mesh);
        assert!(matches!(as_mesh, Err(KeyFile::Malformed { .. })));
    }

    #[cfg(unix)]
    #[test]
    fn key_that_others_may_read_is_refused() {
        use std::os::unix::fs::PermissionsExt;
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        let key = Keypair::generate().unwrap();
        key.save_new(&path, KeyPurpose::Node).unwrap();
        let mode = std::fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o600);
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o644)).unwrap();
        let loaded = Keypair::load(&path, KeyPurpose::Node);
        assert!(matches!(loaded, Err(KeyFile::Exposed { mode: 0o644, .. })));
        // Kubernetes sets this mode for a volume with an `fsGroup`.
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o660)).unwrap();
        Keypair::load(&path, KeyPurpose::Node).unwrap();
    }

    #[test]
    fn other_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("node.key");
        for bytes in [&b""[..], b"meshwork-node-key-1:short", &[0xff; 300]] {
            std::fs::remove_file(&path).ok();
            crate::platform::write_atomically(&path, bytes).unwrap();
            let loaded = Keypair::load(&path, KeyPurpose::Node);
            assert!(matches!(loaded, Err(KeyFile::Malformed { .. })));
        }
    }

    #[test]
    fn debug_shows_no_secret() {
        let key = Keypair::from_secret(&[7; 32]);
        let shown = format!("{key:?}");
        assert_eq!(shown, format!("Keypair({:.8})", key.node_id()));
    }
}
