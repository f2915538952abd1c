//! The line that shows the bytes, the rate and the time left of long work on a terminal.

use indicatif::ProgressBar;

use super::output;

/// Starts the line for work of a known size. The caller adds the finished bytes, and may set a
/// message. The line disappears when it is dropped.
pub(crate) fn of_bytes(total: u64) -> ProgressBar {
    let template = "{bytes} of {total_bytes}  {bytes_per_sec}  {eta} left  {wide_msg}";
    output::progress(Some(total), template)
}

/// Updates the line for work of which only the rest is known. A larger rest adds to the total.
pub(crate) fn set_left(line: &ProgressBar, left: u64) {
    let total = line.position().saturating_add(left);
    let total = total.max(line.length().unwrap_or_default());
    line.set_length(total);
    line.set_position(total - left);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finished_bytes_stay_when_more_work_appears() {
        let line = ProgressBar::hidden();
        for left in [100, 40, 90, 80] {
            set_left(&line, left);
        }
        assert_eq!((line.position(), line.length()), (70, Some(150)));
    }
}
