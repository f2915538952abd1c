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

#[test]
fn a_learner_outlives_all_voters_and_continues_a_sequence() {
    run(2, 4, |world| async move {
        (0..3).for_each(|machine| world.start(machine));
        world.sleep(secs(20)).await;
        world.start(3);
        world.sleep(secs(20)).await;
        let learner = world.mesh(3).unwrap();
        let invoices = learner.sequence_named("billing/invoices").unwrap();
        invoices.next(5).await.unwrap();
        world.sleep(secs(40)).await;
        let status = learner.status().await.unwrap().strong;
        assert_eq!((status.role, status.asleep), ("learner", true));

        (0..3).for_each(|machine| world.kill(machine));
        world.sleep(secs(60)).await;
        learner.recover_strong().await.unwrap();
        assert_eq!(learner.sequences().await.unwrap()[0].last_known, 5);
        invoices.continue_at(5).await.unwrap_err();
        invoices.continue_at(6).await.unwrap();
        (0..3).for_each(|machine| world.start(machine));
        world.sleep(secs(60)).await;
        world.kill(3);
        world.sleep(secs(20)).await;
        let invoices = world.mesh(0).unwrap().sequence_named("billing/invoices");
        assert_eq!(invoices.unwrap().next(1).await, Ok(6..7));
    });
}
