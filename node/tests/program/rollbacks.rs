//! A member on a real file system that is rolled back, so that its inodes and times stay the same.

use std::process::Command;

use crate::site::{Site, eventually};

/// A member with its data folder on a loop device.
struct Machine(Site);

impl Machine {
    fn new() -> Option<Self> {
        let machine = Self(Site::empty());
        let is_mounted = machine.script("truncate -s 2G disk; mkfs.ext4 -q -J size=8 disk; mkdir -p \"$0\"; mount -o loop disk \"$0\"");
        if !is_mounted {
            println!("SKIPPED: no loop devices here");
        }
        is_mounted.then_some(machine)
    }

    /// The mount namespace of another test may keep the disk mounted, so never overwrite its file.
    fn while_off(&mut self, script: &str) {
        self.0.stop();
        assert!(self.script(&format!(
            "sync -f \"$0\"; umount \"$0\"; {script}; mount -o loop disk \"$0\""
        )));
    }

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
    let Some(mut ben) = Machine::new() else {
        return;
    };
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
        ben.while_off(then);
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

#[test]
#[ignore = "long"]
fn the_only_server_gets_its_lost_writes_from_a_backup_and_writes_on() {
    let Some(mut shop) = Machine::new() else {
        return;
    };
    shop.0.set_up(&["init", "--mesh", "shop", "--voter"]);
    let [nas, file] = ["nas", "all.json"].map(|it| shop.0.path(it));
    for (amount, then) in [
        ("1", "cp disk snapshot"),
        ("10", "rm disk; cp snapshot disk"),
    ] {
        shop.0.up();
        shop.0.until_led();
        shop.sell(amount);
        shop.0.ok(&["namespace", "create", "bank", "--strong"]);
        shop.0.ok(&["put", "bank/last", amount]);
        shop.0.ok(&["backup", "--to", &nas]);
        drop(std::fs::remove_file(&file));
        shop.0.ok(&["backup", &file]);
        shop.while_off(then);
    }
    for source in [&nas, &file] {
        shop.0.up();
        shop.0.until_led();
        shop.sell("100");
        shop.0.ok(&["restore", "--from", source, "--dry-run"]);
        let restored = shop.0.run(&["restore", "--from", source, "--merge"]);
        let is_named =
            String::from_utf8_lossy(&restored.stderr).contains("bank/last has another value");
        assert!(restored.status.success() && is_named, "{restored:?}");
        shop.sell("1000");
        assert_eq!(shop.0.ok(&["get", "shop/sold"]).trim(), "1111");
        assert_eq!(shop.0.ok(&["set", "show", "shop/tags"]).lines().count(), 4);
        shop.0.refuses(&["backup", "--to", &nas], 6, "--take-over");
        shop.while_off("rm disk; cp snapshot disk");
    }
}
