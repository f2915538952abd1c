//! The destination of standard output.

use std::fs::File;
use std::io;

/// Returns standard output as a file.
pub fn file() -> io::Result<File> {
    #[cfg(unix)]
    let copy = std::os::fd::AsFd::as_fd(&io::stdout()).try_clone_to_owned();
    #[cfg(windows)]
    let copy = std::os::windows::io::AsHandle::as_handle(&io::stdout()).try_clone_to_owned();
    copy.map(File::from)
}

/// Whether standard output leads to another program. Node.js and systemd use sockets for this.
#[cfg(unix)]
pub fn is_pipe() -> io::Result<bool> {
    use std::os::unix::fs::FileTypeExt;

    let kind = file()?.metadata()?.file_type();
    Ok(kind.is_fifo() || kind.is_socket())
}

/// Whether standard output leads to another program.
#[cfg(windows)]
pub fn is_pipe() -> io::Result<bool> {
    Ok(winapi_util::file::typ(file()?)?.is_pipe())
}
