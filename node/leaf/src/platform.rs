//! The few calls of a leaf that differ between systems. `meshwork-base` would bring a runtime.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::Path;
use std::time::Duration;

/// Reads a monotonic clock that also advances while the device sleeps, which `Instant` does not.
/// The time of day is no substitute: it jumps by years when a device without a battery sets it.
#[cfg(unix)]
pub(crate) fn uptime() -> Duration {
    #[cfg(any(target_os = "linux", target_os = "android"))]
    let clock = rustix::time::ClockId::Boottime;
    #[cfg(not(any(target_os = "linux", target_os = "android")))]
    let clock = rustix::time::ClockId::Monotonic;
    Duration::try_from(rustix::time::clock_gettime(clock)).unwrap_or_default()
}

/// On Windows, `Instant` counts sleep.
#[cfg(not(unix))]
pub(crate) fn uptime() -> Duration {
    use std::{sync::LazyLock, time::Instant};
    static BEGAN: LazyLock<Instant> = LazyLock::new(Instant::now);
    BEGAN.elapsed()
}

/// Creates or empties a file that only its owner may read.
pub(crate) fn create_private(path: &Path) -> io::Result<File> {
    let mut options = File::options();
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);
    let file = options.write(true).create(true).truncate(true).open(path)?;
    make_private(path);
    Ok(file)
}

/// Replaces a file that only its owner may read, durably and at once.
pub(crate) fn replace_private(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let new = path.with_added_extension("new");
    let mut file = create_private(&new)?;
    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    let renamed = written.and_then(|()| fs::rename(&new, path));
    renamed.inspect_err(|_| drop(fs::remove_file(&new)))?;
    path.parent().map_or(Ok(()), flush_folder)
}

/// Treats a missing file or folder like an empty one.
pub(crate) fn unless_missing<T: Default>(result: io::Result<T>) -> io::Result<T> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        result => result,
    }
}

/// Lets those users run a file that may read it.
#[cfg(unix)]
pub(crate) fn make_executable(file: &File) -> io::Result<()> {
    use std::os::unix::fs::PermissionsExt;
    let mode = file.metadata()?.permissions().mode();
    file.set_permissions(PermissionsExt::from_mode(mode | (mode & 0o444) >> 2))
}

#[cfg(not(unix))]
pub(crate) const fn make_executable(_: &File) -> io::Result<()> {
    Ok(())
}

/// Returns the free space on the disk of a folder, less a reserve for changes of state: 1 MiB, or an
/// eighth of a smaller disk. An unknown space counts as unlimited.
#[cfg(unix)]
pub(crate) fn spare_bytes(folder: &Path) -> u64 {
    let found = rustix::fs::statvfs(folder).ok();
    found.filter(|it| it.f_blocks > 0).map_or(u64::MAX, |disk| {
        let [free, all] = [disk.f_bavail, disk.f_blocks].map(|it| it.saturating_mul(disk.f_frsize));
        free.saturating_sub((all / 8).min(1 << 20))
    })
}

#[cfg(not(unix))]
pub(crate) const fn spare_bytes(_: &Path) -> u64 {
    u64::MAX
}

/// Closes a file to other users, unless its disk has no permissions or forbids the change.
pub(crate) fn make_private(path: &Path) {
    #[cfg(unix)]
    drop(fs::set_permissions(
        path,
        std::os::unix::fs::PermissionsExt::from_mode(0o600),
    ));
    #[cfg(windows)]
    drop(
        windows_permissions::utilities::current_process_sid().and_then(|user| {
            use windows_permissions::constants::{
                SeObjectType::SE_FILE_OBJECT, SecurityInformation,
            };
            use windows_permissions::{
                LocalBox, SecurityDescriptor, wrappers::SetNamedSecurityInfo,
            };
            let list: LocalBox<SecurityDescriptor> =
                format!("D:P(A;;FA;;;{user})(A;;FA;;;SY)(A;;FA;;;BA)").parse()?;
            let parts = SecurityInformation::Dacl | SecurityInformation::ProtectedDacl;
            SetNamedSecurityInfo(path, SE_FILE_OBJECT, parts, None, None, list.dacl(), None)
        }),
    );
}

/// Makes the names in a folder durable. NTFS does so with the next flush of a file.
pub(crate) fn flush_folder(folder: &Path) -> io::Result<()> {
    match cfg!(unix) {
        true => File::open(folder)?.sync_all(),
        false => Ok(()),
    }
}

/// Returns the serial numbers of the hardware that this user can read, each with its source.
///
/// The id of the installation is not among them: images contain it, and a read-only system draws a
/// new one at each start. A container has none, because it may move to another host.
pub(crate) fn serial_numbers() -> Vec<(String, String)> {
    let has_file = ["/.dockerenv", "/run/.containerenv"]
        .iter()
        .any(|it| Path::new(it).exists());
    let is_contained = has_file || std::env::var_os("KUBERNETES_SERVICE_HOST").is_some();
    let sources = [
        "/sys/firmware/devicetree/base/serial-number",
        "/sys/devices/soc0/serial_number",
        "/sys/class/dmi/id/product_uuid",
    ];
    let sources = sources.into_iter().filter(|_| !is_contained);
    sources
        .filter_map(|it| Some((it.to_owned(), fs::read_to_string(it).ok()?)))
        .collect()
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    /// The test runs itself again in a time namespace, which looks like a long suspend.
    #[test]
    fn uptime_counts_sleep() {
        if std::env::var_os("HAS_SLEPT").is_some() {
            return assert!(super::uptime().as_secs() >= 999_999_999);
        }
        let passes = |program: std::path::PathBuf| {
            let mut command = Command::new("unshare");
            command.args(["-Tf", "--boottime=999999999"]).arg(program);
            command.arg("uptime_counts_sleep").env("HAS_SLEPT", "1");
            command.output().is_ok_and(|it| it.status.success())
        };
        if !passes("true".into()) {
            return eprintln!("SKIPPED: this test needs time namespaces");
        }
        assert!(passes(std::env::current_exe().unwrap()));
    }
}
