//! Backups, and restores after the loss of all servers.

use meshwork::sim::{FaultKind, Keep, Plan};
use meshwork::{Level, Mesh};
use meshwork_node::internals::backup::{RestoreMode, ScanPosition, export_states, import_states};
use meshwork_node::internals::planted::{NodeBug, with};
use meshwork_sync::Item;

use crate::{at, run, secs, start_all};

fn violation(seed: u64, clients: u32, faults: &[FaultKind]) -> Option<String> {
    let plan = Plan {
        clients,
        ..Plan::of_seed(seed, 5, secs(20), faults)
    };
    let ran = plan.run(None, Keep::Timeline);
    assert!(
        format!("{:?}", ran.timeline).contains("all machines burn"),
        "{:?}",
        ran.violation
    );
    ran.violation.map(|it| it.to_string())
}

#[test]
#[ignore = "long"]
fn members_and_leaves_return_to_a_restored_server() {
    assert_eq!(violation(63, 1, &[FaultKind::Crash]), None);
}

#[test]
#[ignore = "long"]
fn a_backup_has_the_writes_that_a_thin_line_holds_up() {
    let plan = Plan::of_seed(1_325, 5, secs(120), &FaultKind::ALL);
    let violation = plan.run(None, Keep::Timeline).violation;
    assert_eq!(violation.map(|it| it.to_string()), None);
}

#[test]
fn a_restore_that_doubles_a_counter_is_found() {
    let found = with(Some(NodeBug::RestoreAddsAgain), || violation(13, 0, &[])).unwrap();
    assert!(found.contains("a stock of"), "{found}");
}

pub(crate) async fn scan(mesh: &Mesh, mut after_page: impl FnMut(usize)) -> Vec<Item> {
    let (mut items, mut next) = (Vec::new(), Some(ScanPosition::default()));
    while let Some(at) = next {
        let page = export_states(mesh, at).await.unwrap();
        assert_eq!((page.missing, page.lacks), (0, vec![]));
        items.extend(page.items);
        after_page(items.len());
        next = page.next;
    }
    items
}

#[test]
fn a_scan_outlasts_its_source_and_a_merge_brings_no_deleted_key_back() {
    run(1, 5, |world| async move {
        start_all(&world, secs(20)).await;
        let (notes, mesh) = (at(Level::All, &world, 1, "notes"), world.mesh(0).unwrap());
        for name in 0..100 {
            notes
                .put(&name.to_string(), &"x".repeat(9_000))
                .await
                .unwrap();
        }
        let saved = scan(&mesh, |keys| {
            (3..5).filter(|_| keys > 60).for_each(|it| world.kill(it))
        })
        .await;
        let keys: std::collections::BTreeSet<_> = saved.iter().map(|it| &it.key).collect();
        assert_eq!((saved.len(), keys.len()), (100, 100));

        start_all(&world, secs(20)).await;
        for name in 0..100 {
            notes.delete(&name.to_string()).await.unwrap();
        }
        world.sleep(secs(900)).await;
        assert_eq!(
            scan(&mesh, drop).await.len(),
            0,
            "the tombstones are collected"
        );
        // To go back, the program has to write each of these keys anew.
        let imported = import_states(&mesh, saved, RestoreMode::GoBack).await;
        assert!(
            imported.iter().all(|it| it.as_ref().unwrap().may_differ),
            "{imported:?}"
        );
    });
}
