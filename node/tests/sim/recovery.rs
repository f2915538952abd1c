//! The recovery of the strong group through the library.

use meshwork::strong::RecoverStrong;

use super::{run, secs};

#[test]
fn a_voter_that_alone_is_cut_off_recovers_only_after_a_real_loss() {
    run(1, 4, |world| async move {
        (0..3).for_each(|machine| world.start(machine));
        world.sleep(secs(30)).await;
        let bank = |machine| world.mesh(machine).unwrap().strong("bank").unwrap();
        bank(0).create().await.unwrap();
        world.sleep(secs(30)).await;
        world.start(3);
        world.sleep(secs(30)).await;
        world.split(&[&[0, 1, 3], &[2, 3]]);
        world.sleep(secs(25)).await;
        let voter = world.mesh(2).unwrap();
        voter.strong_copy().await.unwrap();
        let refused = voter.recover_strong().await;
        assert_eq!(refused, Err(RecoverStrong::CutOff.into()));
        bank(0).put("x", "1").await.unwrap();

        (0..2).for_each(|machine| world.kill(machine));
        world.sleep(secs(30)).await;
        voter.recover_strong().await.unwrap();
        bank(2).put("x", "2").await.unwrap();
    });
}
