//! Operations on files that may not exist.

use std::io;

/// The result of an operation, or `None` if its file does not exist.
pub(super) fn if_exists<T>(done: io::Result<T>) -> io::Result<Option<T>> {
    match done {
        Ok(done) => Ok(Some(done)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(error),
    }
}
