//! Tests that run sagas step by step.

use serde_json::{Value as Json, json};

use super::*;

/// A saga with its progress and the current time.
struct Play {
    saga: SagaDefinition,
    progress: SagaProgress,
    now_ms: u64,
}

impl Play {
    fn new(steps: Json) -> Self {
        let saga = json!({ "name": "order", "within": "1h", "steps": steps });
        let saga = SagaDefinition::from_json(saga).unwrap();
        let progress = SagaProgress::new(&saga, 0);
        Self {
            saga,
            progress,
            now_ms: 0,
        }
    }

    /// Begins all possible attempts, and returns the ones in progress.
    fn begin(&mut self) -> Vec<String> {
        self.stand();
        self.under_way()
    }

    fn under_way(&self) -> Vec<String> {
        let steps = self.saga.steps().iter().zip(&self.progress.steps);
        let shown = steps.filter_map(|(step, progress)| {
            let way = progress.under_way()?;
            Some(match way {
                StepWay::Do => step.name.clone(),
                StepWay::Undo => format!("-{}", step.name),
            })
        });
        shown.collect()
    }

    fn stand(&mut self) -> SagaStand {
        self.progress
            .advance(&self.saga, self.now_ms, &|_, _| true)
            .stand
    }

    fn end(&mut self, name: &str, end: StepEnd) {
        let place = self.saga.steps().iter().position(|step| step.name == name);
        let place = place.unwrap();
        let tries = self.progress.steps[place].tries;
        let now_ms = self.now_ms;
        self.progress
            .note(&self.saga, StepAttempt { place, tries }, end, now_ms);
    }

    fn done(&mut self, names: &[&str]) {
        for name in names {
            self.end(name, StepEnd::Done("null".into()));
        }
    }

    fn hear(&mut self, word: &SagaWord) -> bool {
        self.progress.hear(&self.saga, word, self.now_ms)
    }
}

fn refused() -> StepEnd {
    StepEnd::Refused("no stock".into())
}

fn unclear() -> StepEnd {
    StepEnd::Unclear("no answer".into())
}

/// Two branches between the first step and the last.
fn diamond() -> Play {
    let step = |name: &str, after: &[&str]| json!({ "name": name, "do": "http://x", "undo": "http://x", "after": after });
    Play::new(json!([
        step("pay", &[]),
        step("pack", &["pay"]),
        step("bill", &["pay"]),
        step("ship", &["pack", "bill"]),
    ]))
}

#[test]
fn steps_side_by_side_are_done_together_and_undone_in_reverse() {
    let mut play = diamond();
    assert_eq!(play.begin(), ["pay"]);
    play.done(&["pay"]);
    assert_eq!(play.begin(), ["pack", "bill"]);
    play.done(&["pack"]);
    assert_eq!(play.begin(), ["bill"]);
    play.done(&["bill"]);
    assert_eq!(play.begin(), ["ship"]);
    play.end("ship", refused());
    assert_eq!(play.begin(), ["-pack", "-bill"], "of ship nothing is left");
    assert_eq!(play.progress.turned.as_deref(), Some("ship: no stock"));
    play.done(&["bill"]);
    assert_eq!(play.begin(), ["-pack"], "pay waits for both");
    play.done(&["pack"]);
    assert_eq!(play.begin(), ["-pay"]);
    play.done(&["pay"]);
    assert_eq!(play.stand(), SagaStand::Undone);

    let mut play = diamond();
    for names in [&["pay"][..], &["pack", "bill"], &["ship"]] {
        play.begin();
        play.done(names);
    }
    assert_eq!(play.stand(), SagaStand::Done);
}

#[test]
fn what_may_have_been_done_is_undone() {
    let mut play = diamond();
    play.begin();
    play.end("pay", unclear());
    assert_eq!(play.stand(), SagaStand::Pauses);
    play.now_ms = 1_000;
    assert_eq!(play.begin(), ["pay"]);
    play.end("pay", refused());
    assert_eq!(play.begin(), ["-pay"], "the first attempt may have paid");
    play.done(&["pay"]);
    assert_eq!(play.stand(), SagaStand::Undone);
}

#[test]
fn a_branch_that_is_under_way_is_waited_for_before_it_is_undone() {
    let mut play = diamond();
    play.begin();
    play.done(&["pay"]);
    play.begin();
    play.end("pack", refused());
    assert_eq!(play.begin(), ["bill"]);
    play.done(&["bill"]);
    assert_eq!(play.begin(), ["-bill"]);
    play.done(&["bill"]);
    assert_eq!(play.begin(), ["-pay"]);
}

#[test]
fn attempts_pause_longer_each_time_and_end() {
    let mut play = Play::new(json!([{ "name": "pay", "do": "http://x", "attempts": 3 }]));
    for pause_ms in [1_000, 2_000] {
        assert_eq!(play.begin(), ["pay"]);
        play.end("pay", StepEnd::NotDone("refused".into()));
        let next = play.progress.advance(&play.saga, play.now_ms, &|_, _| true);
        assert_eq!(next.until_ms, Some(play.now_ms + pause_ms));
        play.now_ms += pause_ms;
    }
    play.begin();
    play.end("pay", unclear());
    assert_eq!(
        play.stand(),
        SagaStand::Undone,
        "there is nothing to undo it by"
    );
}

#[test]
fn undoing_that_fails_waits_for_a_person() {
    let undo = json!([
        { "name": "pay", "do": "http://x", "undo": "http://x", "attempts": 1 },
        { "name": "ship", "do": "http://x" },
    ]);
    let mut play = Play::new(undo);
    play.begin();
    play.done(&["pay"]);
    assert!(!play.hear(&SagaWord::Resume), "it waits for nobody");
    play.begin();
    play.end("ship", refused());
    assert_eq!(play.begin(), ["-pay"]);
    play.end("pay", refused());
    assert_eq!(play.stand(), SagaStand::Asks);
    assert!(play.hear(&SagaWord::Resume));
    assert_eq!(play.begin(), ["-pay"]);
    play.end("pay", unclear());
    assert_eq!(play.stand(), SagaStand::Asks);
    assert!(!play.hear(&SagaWord::Settled("ship".into())));
    assert!(play.hear(&SagaWord::Settled("pay".into())));
    assert_eq!(play.stand(), SagaStand::Undone);
}

#[test]
fn from_a_pivot_on_there_is_no_way_back_but_by_a_person() {
    let steps = json!([
        { "name": "pay", "do": "http://x", "undo": "http://x" },
        { "name": "ship", "do": "http://x", "pivot": true },
        { "name": "mail", "do": "http://x" },
    ]);
    let mut play = Play::new(steps.clone());
    play.begin();
    play.done(&["pay"]);
    play.begin();
    play.end("ship", refused());
    assert_eq!(
        play.begin(),
        ["-pay"],
        "it is known that nothing was shipped"
    );

    let mut play = Play::new(steps);
    play.begin();
    play.done(&["pay"]);
    play.begin();
    play.done(&["ship"]);
    play.now_ms = 2 * 3_600_000;
    assert_eq!(play.begin(), ["mail"], "the deadline counts no more");
    play.end("mail", refused());
    assert_eq!(play.stand(), SagaStand::Asks);
    assert!(play.hear(&SagaWord::Undo));
    assert_eq!(play.begin(), ["-pay"]);
}

#[test]
fn a_question_waits_for_its_answer_until_time_is_over() {
    let steps = json!([
        { "name": "pay", "do": "http://x", "undo": "http://x" },
        { "name": "look", "ask": "is the address right?" },
        { "name": "ship", "do": "http://x" },
    ]);
    let mut play = Play::new(steps);
    play.begin();
    play.done(&["pay"]);
    let next = play.progress.advance(&play.saga, 0, &|_, _| true);
    assert_eq!(next.stand, SagaStand::Asks);
    assert_eq!(next.until_ms, Some(3_600_000));
    let mut late = play.progress.clone();
    assert!(play.hear(&SagaWord::Resume));
    assert_eq!(play.begin(), ["ship"]);
    late.advance(&play.saga, 3_600_000, &|_, _| true);
    assert_eq!(
        late.turned.as_deref(),
        Some("the saga was not done in time")
    );
    assert_eq!(late.steps[0].under_way(), Some(StepWay::Undo));
}

#[test]
fn what_a_lost_runner_had_begun_is_tried_again_and_counts() {
    let mut play =
        Play::new(json!([{ "name": "pay", "do": "http://x", "undo": "http://x", "attempts": 2 }]));
    for _ in 0..2 {
        assert_eq!(play.begin(), ["pay"]);
        play.progress.take_over(&play.saga, 0);
    }
    assert_eq!(play.begin(), ["-pay"]);
    // A second result of an attempt that has ended is ignored.
    let first = StepAttempt { place: 0, tries: 1 };
    play.progress
        .note(&play.saga, first, StepEnd::Done("1".into()), 0);
    assert_eq!(play.under_way(), ["-pay"]);
}

#[test]
fn a_step_that_nobody_here_can_do_is_named() {
    let mut play = diamond();
    let next = play
        .progress
        .advance(&play.saga, 0, &|step, _| step.name != "pay");
    assert_eq!(next.stand, SagaStand::Lacks(vec![(0, StepWay::Do)]));
    assert!(play.under_way().is_empty());
}
