//! Frees files of a folder that has a quota.

use std::time::Duration;

use meshwork_base::platform::disk_time;
use meshwork_folder::{AgreedFile, FileForm, FolderHost, FolderRecord};
use meshwork_store::file_value::INLINE_BYTES_MAX;

use super::open::OpenFolder;
use super::problem::SyncFailure;

/// The time for which a file stays after its last use, whatever the quota.
const STAYS_FOR: Duration = Duration::from_hours(1);

/// A file that could be freed.
#[derive(Debug)]
struct IdleFile {
    used_ns: i64,
    bytes: u64,
    file: AgreedFile,
}

/// Requests placeholders for the files that were not used for longest, until the others fit into a
/// quota. Returns whether there are such files.
pub(super) fn keep_within(folder: &OpenFolder, quota_bytes: u64) -> Result<bool, SyncFailure> {
    let whole: Vec<AgreedFile> = {
        let state = folder.state.lock();
        let stays = |file: &&AgreedFile| file.wish != Some(FileForm::Placeholder);
        state.whole_files().filter(stays).cloned().collect()
    };
    let used_bytes: u64 = whole.iter().map(|file| file.content.bytes).sum();
    if used_bytes <= quota_bytes {
        return Ok(false);
    }
    let now_ns = disk_time(&folder.lock)?;
    let mut idle = Vec::new();
    for file in whole {
        let found = folder.folder.entry(&file.path)?;
        if let Some(found) = found
            && file.content.bytes > INLINE_BYTES_MAX as u64
        {
            idle.push(IdleFile {
                used_ns: found
                    .accessed_ns
                    .max(found.modified_ns)
                    .max(found.changed_ns),
                bytes: file.content.bytes,
                file,
            });
        }
    }
    let freed = longest_idle(idle, now_ns, used_bytes - quota_bytes);
    let has_any = !freed.is_empty();
    for file in freed {
        folder.record(FolderRecord::Agreed(AgreedFile {
            wish: Some(FileForm::Placeholder),
            ..file
        }))?;
    }
    Ok(has_any)
}

/// Returns the files that were not used for longest, until they have this size.
fn longest_idle(mut files: Vec<IdleFile>, now_ns: i64, bytes: u64) -> Vec<AgreedFile> {
    let stays_ns = i64::try_from(STAYS_FOR.as_nanos()).unwrap_or(i64::MAX);
    files.retain(|file| now_ns.saturating_sub(file.used_ns) > stays_ns);
    files.sort_by(|one, other| {
        (one.used_ns, &one.file.path).cmp(&(other.used_ns, &other.file.path))
    });
    let mut found_bytes = 0;
    let freed = files.into_iter().take_while(|file| {
        let is_needed = found_bytes < bytes;
        found_bytes += file.bytes;
        is_needed
    });
    freed.map(|file| file.file).collect()
}

#[cfg(test)]
mod tests {
    use meshwork_folder::{Content, FileFacts, FolderPath};

    use super::*;

    #[test]
    fn files_are_freed_in_the_order_of_their_use() {
        let hour_ns = 3_600_000_000_000;
        let file = |name: &str, hours: i64| {
            let path = FolderPath::new(name.as_bytes()).unwrap();
            IdleFile {
                used_ns: hours * hour_ns,
                bytes: 10,
                file: AgreedFile {
                    name: path.clone(),
                    path,
                    versions: Vec::new(),
                    content: Content {
                        hash: [1; 32],
                        bytes: 10,
                    },
                    facts: FileFacts::default(),
                    form: FileForm::Whole,
                    wish: None,
                    is_leaving: false,
                    is_fresh: false,
                },
            }
        };
        let freed = |bytes: u64| {
            let files = vec![file("new", 99), file("b", 5), file("a", 7), file("c", 5)];
            let freed = longest_idle(files, 100 * hour_ns - 1, bytes).into_iter();
            freed.map(|file| file.path.to_string()).collect::<Vec<_>>()
        };
        assert_eq!(freed(1), ["b"]);
        assert_eq!(freed(11), ["b", "c"]);
        assert_eq!(freed(1_000), ["b", "c", "a"]);
    }
}
