//! Bugs that tests plant on purpose, so that the simulator can prove that it finds them.
//!
//! Each bug is a mistake that a change could really introduce, and takes one line at the place of
//! this mistake. A bug is planted for one thread, so that cores stay deterministic and tests can
//! run in parallel. Without the feature `planted`, no bug can be planted. [`planted`] is then
//! `false` at compile time, so the program contains no code of any bug.
//!
//! The list is in this crate because it is the lowest one that contains any of the bugs.

macro_rules! bugs {
    ($($bug:ident $name:literal: $promise:literal;)+) => {
        /// A bug that can be planted.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Bug {
            $(#[doc = concat!("Breaks: ", $promise, ".")] $bug,)+
        }

        #[cfg(feature = "planted")]
        impl Bug {
            /// All bugs.
            pub const ALL: &[Self] = &[$(Self::$bug,)+];

            /// Returns the name of the bug on the command line, which describes the mistake.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self { $(Self::$bug => $name,)+ }
            }

            /// Returns the promise that the bug breaks.
            #[must_use]
            pub const fn promise(self) -> &'static str {
                match self { $(Self::$bug => $promise,)+ }
            }
        }
    };
}

bugs! {
    AnswerBeforeDurable "answer-before-durable": "an acknowledged write is durable here";
    AckBeforeDurable "ack-before-durable": "a replica acknowledges a change only once it is durable there";
    SendBeforeDurable "send-before-durable": "a delta leaves only once a crash cannot undo its dot";
    ReadBeforeDurable "read-before-durable": "a crash never undoes a value that a read has returned";
    FailedBatchStored "failed-batch-stored": "a batch that the disk refused is not taken for stored";
    FullDiskForgets "full-disk-forgets": "a change that a full disk refused is stored once there is room";
    RefusedWriteKept "refused-write-kept": "a write that was refused never takes effect";
    OutboxDroppedOnReconnect "outbox-dropped-on-reconnect": "a delta waits until its peer has acknowledged it";
    OutboxNotRetargeted "outbox-not-retargeted": "waiting deltas follow their key to its new replicas";
    AheadRefused "ahead-refused": "a change with the timestamp of a wrong clock reaches every replica";
    NewWordsToAll "new-words-to-all": "a member is sent only messages that its release understands";
    RefusalTakenForDelivery "refusal-taken-for-delivery": "a change that a peer refused is offered again";
    AckCountedTwice "ack-counted-twice": "a level counts replicas, not acknowledgements";
    StandInVotes "stand-in-votes": "a quorum is one of replicas";
    LateAnswerTaken "late-answer-taken": "an answer to a question of a former run answers no other";
    ReplicaIdReused "replica-id-reused": "a dot is used once, ever: a restored store draws a new replica id";
    DotsNotDurable "dots-not-durable": "a dot is used once, ever: also after a crash";
    LostJournalUnnoticed "lost-journal-unnoticed": "a store that has lost some of its records says so before it serves";
    TombstoneForgottenByClock "tombstone-forgotten-by-clock": "a deletion is not forgotten because time has passed";
    OldCopyBelieved "old-copy-believed": "a deleted key does not return with an old copy after its tombstone was collected";
    SeenOutlivesData "seen-outlives-data": "a replica still has every write that it reports as seen, or the write was deleted";
    SeenNotDurable "seen-not-durable": "a deleted key that was forgotten stays deleted, also after a crash";
    GapCovered "gap-covered": "a put that its coordinator has lost in a crash does not count as deleted";
    MergeByArrival "merge-by-arrival": "order and repetition of deliveries never matter";
    MoveBeforeData "move-before-data": "a new replica counts only once it has the data";
    DisplacedCounts "displaced-counts": "a superseded node counts towards quorums again only after anti-entropy";
    DeadHoldUp "dead-hold-up": "a newcomer counts although a machine is dead";
    RestoredCountsAsComplete "restored-counts-as-complete": "a restored store counts only once it was compared";
    CopyDroppedEarly "copy-dropped-early": "a copy is dropped only once every replica has it";
    AwayForgotten "away-forgotten": "the delivery status of a write includes the replicas that are offline";
    IsolatedIsCurrent "isolated-is-current": "a replica that is cut off marks its answers as possibly stale, and accepts no removal of a value that it has not seen";
    SessionForgotten "session-forgotten": "a session is shown all that it has seen, whichever node it asks";
    NameStays "name-stays": "a key is listed if and only if it has a value";
    ExpiredStays "expired-stays": "an expired key is deleted from every disk";
    OneClockBelieved "one-clock-believed": "nothing expires because one clock is ahead";
    StreamOutlivesToken "stream-outlives-token": "a stream ends with its token, on every node";
    PeersNotIndexed "peers-not-indexed": "a comparison finds all that one side lacks";
    FirstAnswerWins "first-answer-wins": "a read merges as many replicas as its level asks for";
    DamageTakenForAbsence "damage-taken-for-absence": "a damaged record is repaired from the other replicas";
    SuspicionNotRefuted "suspicion-not-refuted": "a node that lives is held for alive in the end";
    DeadNotProbed "dead-not-probed": "the halves of a split mesh find each other again";
    StrongReadUnasked "strong-read-unasked": "a strong read is answered only by a leader that has confirmed its leadership after the read arrived";
    StrongReadAsleep "strong-read-asleep": "a leader that sleeps wakes a majority before it answers a read";
    StrongRetryApplied "strong-retry-applied": "a strong request is applied once, however often it is sent";
    JobTakenUnasked "job-taken-unasked": "a job is one worker's at a time";
    PackDeletedEarly "pack-deleted-early": "jobs that lie in a pack are not deleted before all of them are back in their queue";
    SagaTakenUnasked "saga-taken-unasked": "a saga is one runner's at a time";
    DecidedApart "decided-apart": "a decision is made in the command that keeps it";
    UndoneForward "undone-forward": "a saga is undone in reverse order";
    RecoveryCountsAgain "recovery-counts-again": "no fencing token, revision or number of a sequence is given out twice, also after a recovery from one copy";
    TokenForgotten "token-forgotten": "a fencing token is greater than all before it";
    FileBeforeReference "file-before-reference": "the content of a file has a reference before the file exists";
    UnseenReferenceRemoved "unseen-reference-removed": "a member removes only references that it has seen and examined";
    MapBeforeBytes "map-before-bytes": "after a crash, a disk has all parts of a content that it names";
    PromiseWhileFreeing "promise-while-freeing": "holders that free space at the same time leave the promised copies";
}

/// Returns whether this bug is planted on the current thread.
#[cfg(not(feature = "planted"))]
#[inline]
#[must_use]
pub const fn planted(_: Bug) -> bool {
    false
}

/// Returns whether this bug is planted on the current thread.
#[cfg(feature = "planted")]
#[must_use]
pub fn planted(bug: Bug) -> bool {
    PLANTED.get() == Some(bug)
}

/// Runs a function on the current thread with a planted bug.
#[cfg(feature = "planted")]
pub fn with<T>(bug: Bug, run: impl FnOnce() -> T) -> T {
    struct Uproot(Option<Bug>);
    impl Drop for Uproot {
        fn drop(&mut self) {
            PLANTED.set(self.0);
        }
    }
    let _before = Uproot(PLANTED.replace(Some(bug)));
    run()
}

#[cfg(feature = "planted")]
std::thread_local! {
    static PLANTED: core::cell::Cell<Option<Bug>> = const { core::cell::Cell::new(None) };
}

#[cfg(all(test, feature = "planted"))]
mod tests {
    use super::*;

    #[test]
    fn a_bug_is_there_on_one_thread_and_for_one_run() {
        with(Bug::DeadNotProbed, || {
            assert!(planted(Bug::DeadNotProbed));
            assert!(!planted(Bug::MergeByArrival));
            std::thread::scope(|scope| {
                scope.spawn(|| assert!(!planted(Bug::DeadNotProbed)));
            });
        });
        assert!(!planted(Bug::DeadNotProbed));
    }
}
