use meshwork_dht::Seat;

use super::*;
use crate::placement::backfill::IN_VAIN_MAX;

fn node(n: u8) -> NodeId {
    NodeId::from_bytes([n; 32])
}

fn view(nodes: impl IntoIterator<Item = u8>) -> View {
    View {
        nodes: nodes
            .into_iter()
            .map(|n| (node(n), Seat::new("", 1)))
            .collect(),
    }
}

#[test]
fn a_founder_is_complete_and_a_joiner_only_after_comparing_with_every_holder() {
    let mut founder = Holdings::new(node(1), 3, Partition::all().collect());
    founder.set_view(view([1]));
    assert_eq!(founder.moving()[0].len(), 0);

    let mut joiner = Holdings::new(node(2), 3, Partitions::new());
    joiner.set_view(view([2]));
    let first = Partition::new(0).unwrap();
    assert!(
        !joiner.is_complete(first),
        "alone, it cannot know what the mesh holds"
    );
    joiner.set_view(view([1, 2]));
    assert_eq!(joiner.due_with(node(1)).len(), 4096);
    assert_eq!(
        joiner.compared(node(1), first, Ownership::Replica),
        Settled::Complete
    );
    assert!(joiner.is_complete(first));
}

#[test]
fn a_joiner_that_was_alone_at_first_compares_with_those_it_takes_the_place_of() {
    let mut joiner = Holdings::new(node(9), 3, Partitions::new());
    joiner.set_view(view([9]));
    joiner.set_view(view([1, 2, 3, 9]));
    let placed = Partition::all().filter(|partition| joiner.is_replica(*partition));
    for partition in placed.collect::<Vec<_>>() {
        for source in [1, 2, 3] {
            assert!(!joiner.is_complete(partition));
            joiner.compared(node(source), partition, Ownership::Replica);
        }
        assert!(joiner.is_complete(partition));
    }
}

#[test]
fn one_that_takes_over_while_another_is_dead_counts_after_two_that_counted() {
    let mut joiner = Holdings::new(node(9), 3, Partitions::new());
    joiner.set_view(view([9]));
    joiner.set_view(view([1, 2, 3, 9]));
    let first = joiner.due_with(node(1)).iter().next().unwrap();
    // A peer that has just joined, too, proves nothing about earlier writes.
    let settled = [
        (1, Ownership::Counts, Settled::Nothing),
        (2, Ownership::Replica, Settled::NotYet),
        (2, Ownership::Stray, Settled::NotYet),
        (2, Ownership::Former, Settled::Complete),
    ];
    for (peer, ownership, after) in settled {
        assert!(joiner.due_with(node(peer)).contains(first));
        assert_eq!(joiner.compared(node(peer), first, ownership), after);
    }
    assert!(joiner.is_complete(first) && !joiner.due_with(node(3)).contains(first));
}

#[test]
fn one_that_may_have_lost_a_write_does_not_believe_those_who_left_before_it() {
    let mut restored = Holdings::new(node(9), 3, Partitions::new()).with_doubted(Partitions::all());
    restored.set_view(view([1, 2, 3, 9]));
    let first = restored.due_with(node(1)).iter().next().unwrap();
    restored.compared(node(1), first, Ownership::Counts);
    let former = restored.compared(node(2), first, Ownership::Former);
    assert_eq!(former, Settled::NotYet);
    let counts = restored.compared(node(3), first, Ownership::Counts);
    assert_eq!(counts, Settled::Complete);
    assert!(!restored.doubted.contains(first));
}

#[test]
fn a_copy_that_was_replaced_counts_for_those_who_took_over_and_for_nobody_after_them() {
    let mut holdings = Holdings::new(node(1), 1, Partition::all().collect());
    holdings.set_view(view([1]));
    holdings.set_view(view([1, 2]));
    let lost = holdings.due_with(node(2)).iter().next().unwrap();
    assert!(holdings.counts_for(node(2), lost));
    assert!(!holdings.counts_for(node(3), lost));
    let lost = holdings.due_with(node(2));
    holdings.set_view(view([1, 2, 3]));
    let later = lost
        .into_iter()
        .filter(|p| holdings.due_with(node(3)).contains(*p));
    for partition in later.take(3) {
        assert!(!holdings.counts_for(node(3), partition));
    }
}

#[test]
fn a_lost_partition_is_dropped_only_when_every_new_replica_has_it() {
    let mut holdings = Holdings::new(node(1), 1, Partition::all().collect());
    holdings.set_view(view([1]));
    holdings.set_view(view([1, 2]));
    let lost = holdings.due_with(node(2)).iter().next().unwrap();
    assert!(!holdings.is_replica(lost));
    assert_eq!(
        holdings.compared(node(3), lost, Ownership::Replica),
        Settled::Nothing
    );
    assert_eq!(
        holdings.compared(node(2), lost, Ownership::Stray),
        Settled::NotYet
    );
    assert_eq!(
        holdings.compared(node(2), lost, Ownership::Replica),
        Settled::Droppable
    );
}

#[test]
fn sources_that_are_gone_for_good_no_longer_hold_up_a_filling_partition() {
    let mut holdings = Holdings::new(node(2), 3, Partitions::new());
    holdings.set_view(view([1, 2]));
    assert_eq!(holdings.moving()[0].len(), 4096);
    holdings.set_view(view([2]));
    assert_eq!(holdings.moving()[0].len(), 0);
    assert!(holdings.is_complete(Partition::new(9).unwrap()));
}

#[test]
fn damage_found_before_the_first_view_is_not_forgotten() {
    let mut holdings = Holdings::new(node(1), 3, Partition::all().collect());
    let first = Partition::new(0).unwrap();
    assert!(holdings.doubt(first));
    let mut alone = Holdings::new(node(1), 3, Partition::all().collect());
    assert!(alone.doubt(first));
    holdings.set_view(view([1, 2]));
    assert!(!holdings.is_complete(first));
    assert_eq!(
        holdings.compared(node(2), first, Ownership::Replica),
        Settled::Complete
    );
    alone.set_view(view([1]));
    assert!(alone.is_complete(first), "this is all there is");
}

#[test]
fn a_resting_partition_keeps_those_it_was_compared_with() {
    let mut holdings = Holdings::new(node(1), 2, Partition::all().collect());
    holdings.set_view(view([1, 2, 3]));
    let lost = Partition::all().find(|p| !holdings.is_replica(*p)).unwrap();
    assert_eq!(
        holdings.compared(node(2), lost, Ownership::Replica),
        Settled::Nothing
    );
    holdings.leave_at_rest(lost);
    assert_eq!(
        holdings.compared(node(3), lost, Ownership::Replica),
        Settled::Droppable
    );
    holdings.leave_at_rest(lost);
    assert_eq!(
        holdings.compared(node(2), lost, Ownership::Replica),
        Settled::Nothing
    );
}

#[test]
fn what_others_took_over_counts_only_once_it_was_compared() {
    let [first, second] = [0, 1].map(|n| Partition::new(n).unwrap());
    let mut holdings = Holdings::new(node(1), 3, Partition::all().collect());
    holdings.set_view(view([1]));
    assert!(holdings.begin_anew(&Partitions::from([first]), &Later::default()));
    assert!(!holdings.is_complete(first), "others are about to show up");
    assert!(holdings.is_complete(second));
    holdings.set_view(view([1, 2, 3]));
    holdings.compared(node(2), first, Ownership::Counts);
    assert!(!holdings.is_complete(first));
    let last = holdings.compared(node(3), first, Ownership::Counts);
    assert_eq!(last, Settled::Complete);
    assert!(!holdings.begin_anew(&Partitions::new(), &Later::default()));
}

#[test]
fn who_comes_back_and_has_not_heard_of_newcomers_takes_nobodys_word_that_nothing_is_missing() {
    let mut holdings = Holdings::new(node(1), 3, Partition::all().collect());
    holdings.set_view(view([1, 2, 3]));
    let first = Partition::new(0).unwrap();
    assert!(holdings.begin_anew(&Partitions::from([first]), &Later::default()));
    for former in [2, 3] {
        let settled = holdings.compared(node(former), first, Ownership::Stray);
        assert_eq!(settled, Settled::NotYet);
    }
    assert!(!holdings.is_complete(first), "others hold it");
}

#[test]
fn a_newcomer_waits_for_those_who_have_not_heard_of_it_but_not_for_ever() {
    let mut joiner = Holdings::new(node(9), 3, Partitions::new());
    joiner.set_view(view([1, 9]));
    let first = Partition::new(0).unwrap();
    for _ in 0..IN_VAIN_MAX {
        let settled = joiner.compared(node(1), first, Ownership::Unaware);
        assert_eq!(settled, Settled::NotYet);
    }
    let last = joiner.compared(node(1), first, Ownership::Unaware);
    assert_eq!(last, Settled::Complete);
}

#[test]
fn a_damaged_partition_is_complete_again_only_after_the_others() {
    let mut holdings = Holdings::new(node(1), 3, Partition::all().collect());
    holdings.set_view(view([1, 2, 3]));
    let first = Partition::new(0).unwrap();
    assert!(holdings.doubt(first) && !holdings.doubt(first));
    assert!(!holdings.is_complete(first));
    assert_eq!(
        holdings.compared(node(2), first, Ownership::Counts),
        Settled::Nothing
    );
    assert_eq!(
        holdings.compared(node(3), first, Ownership::Replica),
        Settled::Complete
    );
}

#[test]
fn who_is_away_may_have_what_all_others_lack() {
    let mut joiner = Holdings::new(node(9), 3, Partitions::new());
    joiner.set_view(view([9]));
    joiner.set_view(view([1, 2, 3, 4, 9]));
    joiner.set_away(&BTreeSet::from([node(4)]));
    joiner.set_view(view([1, 2, 3, 9]));
    let first = joiner.due_with(node(1)).iter().next().unwrap();
    for peer in [1, 2, 3] {
        joiner.compared(node(peer), first, Ownership::Replica);
    }
    assert!(!joiner.is_complete(first));
    assert!(joiner.held_up_by().contains_key(&node(4)));
    assert!(!joiner.forget_gone());
    joiner.set_away(&BTreeSet::new());
    assert!(joiner.forget_gone() && !joiner.is_complete(first));
    for peer in [1, 2, 3] {
        joiner.compared(node(peer), first, Ownership::Replica);
    }
    assert!(joiner.is_complete(first));
}

#[test]
fn who_went_before_the_replicas_of_now_had_what_it_holds_is_waited_for() {
    let mut joiner = Holdings::new(node(9), 3, Partitions::new());
    joiner.set_view(view([9]));
    joiner.set_view(view([1, 2, 3, 4, 5, 9]));
    let others = |partition| joiner.placement().replicas(partition).to_vec();
    let placed = Partition::all().filter(|at| joiner.is_replica(*at));
    let first = placed.clone().find(|at| !others(*at).contains(&node(5)));
    let first = first.unwrap();
    joiner.set_reached(|peer| *peer != node(5));
    for peer in [1, 2, 3, 4] {
        joiner.compared(node(peer), first, Ownership::Replica);
    }
    assert!(!joiner.is_complete(first));
    assert!(joiner.due_with(node(5)).contains(first));
    joiner.set_reached(|_| true);
    joiner.compared(node(5), first, Ownership::Replica);
    assert!(joiner.is_complete(first));
}
