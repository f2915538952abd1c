//! `meshwork laws` runs adapters under a keeper. The crate `meshwork-laws` tests the command itself.

use std::fs;
use std::process::Command;

use crate::site::{SETSID, eventually, is_running};

#[test]
fn a_failed_or_killed_check_leaves_not_even_a_daemon() {
    for (end, code) in [("exit 3", Some(10)), ("sleep 600", None)] {
        let folder = tempfile::tempdir().unwrap();
        let mut check = Command::new(env!("CARGO_BIN_EXE_meshwork"))
            .args(["laws", "check", "--timeout", "5m", "--", "sh", "-c"])
            .arg(format!("{SETSID} sleep 600 & echo $! >pid; {end}"))
            .current_dir(&folder)
            .spawn()
            .unwrap();
        let pid = eventually("the adapter runs", || {
            let text = fs::read_to_string(folder.path().join("pid"));
            text.ok().filter(|it| it.ends_with('\n'))
        });
        if code.is_none() {
            check.kill().unwrap();
        }
        assert_eq!(check.wait().unwrap().code(), code);
        eventually("the daemon has ended", || {
            (!is_running(pid.trim())).then_some(())
        });
    }
}
