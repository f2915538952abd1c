//! Members and voters that are rolled back under load, without a sign on their disks.

use meshwork::sim::{Fault, FaultKind, Keep, Plan};

use crate::secs;

/// `MESHWORK_ROLLBACK_SEEDS=100` runs more seeds.
#[test]
#[ignore = "long"]
fn the_oracles_of_all_clients_hold_through_rollbacks() {
    let seeds = std::env::var("MESHWORK_ROLLBACK_SEEDS").map_or(3, |it| it.parse().unwrap());
    let failures = (1..=seeds).filter_map(|seed| {
        let mut plan = Plan::of_seed(
            seed,
            3 + usize::from(seed % 2 == 0),
            secs(60),
            &[FaultKind::OldCopy],
        );
        for planned in &mut plan.faults {
            if let Fault::OldCopy { machine, age } = planned.fault {
                planned.fault = Fault::Rollback { machine, age };
            }
        }
        let outcome = plan.run(None, Keep::Timeline);

        outcome.violation.map(|it| format!("seed {seed}: {it}"))
    });
    assert_eq!(Vec::from_iter(failures), [""; 0]);
}
