//! Encrypted data folders.
//!
//! Most applications need only [`Builder::encryption_key`](crate::Builder::encryption_key). This
//! module converts existing folders, takes passphrases, and unlocks a folder for [`setup`](crate::setup).
//!
//! ```
//! # use meshwork_node as meshwork;
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! # let (temporary, from_keyring) = (tempfile::tempdir()?, [7; 32]);
//! # let folder = temporary.path();
//! use meshwork::encryption::{self, FolderKey};
//!
//! let unlocked = encryption::encrypt(folder, &FolderKey::from(from_keyring), |_progress| ())?;
//! println!("keep this safe: {}", unlocked.recovery_key());
//! # Ok(())
//! # }
//! ```

#[doc(inline)]
pub use meshwork_store::encryption::{
    ConversionProgress, EncryptionError, FolderKey, UnlockedFolder, decrypt, encrypt, is_encrypted,
    rekey, replace_data_key, unencrypted_remains,
};
