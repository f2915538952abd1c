//! A member on a real file system that is rolled back, so that its inodes and times stay the same.

use std::process::Command;

use crate::site::{Site, eventually};

/// A member with its data folder on a loop device.
struct Machine(Site);

impl Machine {
    fn script(&self, script: &str) -> bool {
        let mut shell = Command::new("sh");
        shell
            .args(["-ec", script])
            .arg(self.0.folder())
            .current_dir(self.0.root.path());
        shell.status().is_ok_and(|it| it.success())
    }

    fn sell(&self, amount: &str) {
        self.0.ok(&["incr", "shop/sold", amount]);
        self.0.ok(&["set", "add", "shop/tags", amount]);
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.script("umount -lq \"$0\"");
    }
}

#[test]
#[ignore = "long"]
fn a_member_that_writes_alone_after_a_rollback_loses_nothing() {
    let mut ben = Machine(Site::empty());
    if !ben.script("truncate -s 2G disk; mkfs.ext4 -q -J size=8 disk; mkdir -p \"$0\"; mount -o loop disk \"$0\"") {
        return println!("SKIPPED: no loop devices here");
    }
    let ann = Site::founded("ann");
    ben.0.join("ben", &ann.invite());
    for (amount, sum, then) in [
        ("1", "1", "cp disk snapshot"),
        ("10", "11", "mv snapshot disk"),
    ] {
        ben.0.up();
        ben.sell(amount);
        ben.0.ok(&["sync"]);
        ann.until_shown(&["get", "shop/sold"], sum);
        ben.0.stop();
        assert!(ben.script(&format!("umount \"$0\"; {then}; mount -o loop disk \"$0\"")));
    }
    ann.signal("-STOP");
    ben.0.up();
    ben.sell("100");
    ann.signal("-CONT");
    ben.0.until_shown(&["status"], "rolled back or cloned");
    ben.sell("1000");
    for site in [&ann, &ben.0] {
        site.until_shown(&["get", "shop/sold", "--level", "local"], "1111");
        eventually("all tags", || {
            (site
                .ok(&["set", "show", "shop/tags", "--level", "local"])
                .lines()
                .count()
                == 4)
                .then_some(())
        });
    }
    ann.until_shown(&["doctor", "--deep"], "0 differed");
}
