//! The secret token of the data folder.

use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::LazyLock;

use data_encoding::HEXLOWER;
use meshwork_base::admission::{NoEntropy, random};
use meshwork_store::{explained, write_atomically};
use subtle::ConstantTimeEq;
use zeroize::Zeroizing;

/// 32 random bytes in hexadecimal, stored in the data folder where only the owner of the node can
/// read them.
#[derive(Clone)]
pub(super) struct Token(Zeroizing<String>);

/// The token could not be read or made.
#[derive(Debug)]
pub(super) enum LoadToken {
    File { path: PathBuf, source: io::Error },
    Malformed { path: PathBuf },
    Entropy(NoEntropy),
}

impl LoadToken {
    fn file(path: PathBuf, error: io::Error) -> Self {
        let source = explained(&path, error);
        Self::File { path, source }
    }
}

impl Token {
    /// Reads the token from the data folder, or makes one if there is none.
    pub(super) fn load_or_make(folder: &Path) -> Result<Self, LoadToken> {
        let path = folder.join("door.token");
        match std::fs::read_to_string(&path).map(Zeroizing::new) {
            Ok(text) => Self::parse(text.trim()).ok_or(LoadToken::Malformed { path }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Self::make(path),
            Err(error) => Err(LoadToken::file(path, error)),
        }
    }

    /// Writes the token of an encrypted folder. It is valid only while this process runs, so local
    /// programs need no key, and a finder of the disk gains nothing.
    pub(super) fn for_this_process(folder: &Path, node: &[u8]) -> Result<Self, LoadToken> {
        static SECRET: LazyLock<Result<Zeroizing<[u8; 32]>, NoEntropy>> = LazyLock::new(random);
        let secret = SECRET.clone().map_err(LoadToken::Entropy)?;
        let text = Zeroizing::new(blake3::keyed_hash(&secret, node).to_string());
        let path = folder.join("door.token");
        // A full disk has room only in the place of the last token.
        let overwrite = || {
            std::fs::File::options()
                .write(true)
                .open(&path)?
                .write_all(text.as_bytes())
        };
        let written =
            write_atomically(&path, text.as_bytes()).or_else(|error| overwrite().or(Err(error)));
        written.map_err(|error| LoadToken::file(path, error))?;
        Ok(Self(text))
    }

    fn make(path: PathBuf) -> Result<Self, LoadToken> {
        let bytes = random::<32>().map_err(LoadToken::Entropy)?;
        let text = Zeroizing::new(HEXLOWER.encode(bytes.as_slice()));
        match write_atomically(&path, text.as_bytes()) {
            Ok(()) => Ok(Self(text)),
            Err(error) => Err(LoadToken::file(path, error)),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let fits = text.len() == 64 && HEXLOWER.decode(text.as_bytes()).is_ok();
        fits.then(|| Self(Zeroizing::new(text.to_owned())))
    }

    /// Whether this is the token, compared in constant time.
    pub(super) fn opens(&self, shown: &[u8]) -> bool {
        bool::from(shown.ct_eq(self.0.as_bytes()))
    }
}

impl std::fmt::Debug for Token {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Token(..)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_is_made_once_kept_and_private() {
        let folder = tempfile::tempdir().unwrap();
        let token = Token::load_or_make(folder.path()).unwrap();
        let again = Token::load_or_make(folder.path()).unwrap();
        assert_eq!(*token.0, *again.0);
        assert!(token.opens(token.0.as_bytes()));
        assert_eq!(format!("{token:?}"), "Token(..)");
        #[cfg(unix)]
        {
            use std::os::unix::fs::PermissionsExt;
            let metadata = std::fs::metadata(folder.path().join("door.token")).unwrap();
            assert_eq!(metadata.permissions().mode() & 0o777, 0o600);
        }
    }

    #[test]
    fn other_tokens_and_files_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let token = Token::load_or_make(folder.path()).unwrap();
        for wrong in ["", "Bearer", &format!("{}0", *token.0)] {
            assert!(!token.opens(wrong.as_bytes()), "{wrong}");
        }
        std::fs::write(folder.path().join("door.token"), "secret").unwrap();
        let refused = Token::load_or_make(folder.path());
        assert!(matches!(refused, Err(LoadToken::Malformed { .. })));
    }
}
