//! Encrypted data folders.
//!
//! One random data key encrypts the records, the contents and the [small files](DataFiles) of a
//! folder. The file `data.key` has this key, wrapped by the user's [`FolderKey`].

mod convert;
mod error;
mod files;
mod key;
mod store_copy;
mod unlocked;

pub use convert::{
    ConversionProgress, decrypt, encrypt, rekey, replace_data_key, unencrypted_remains,
};
pub use error::EncryptionError;
pub use files::{DataFile, DataFiles};
pub use key::FolderKey;
pub use meshwork_cipher::Cipher;
pub(crate) use store_copy::discard_store_copy;
pub use unlocked::{UnlockedFolder, is_encrypted};
