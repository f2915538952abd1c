//! Matches patterns with lookarounds in linear time, by simulating a Thompson automaton.
//!
//! One pass over the text for each lookaround notes the places at which it holds. The pass of a
//! lookahead runs backwards. A state reads a whole character, so `\p{L}{1,50}` has 100 states,
//! while an automaton over bytes needs megabytes for it.

use std::collections::BTreeMap;

use regex_automata::util::look::{Look, LookMatcher};
use regex_syntax::ast::ErrorKind;
use regex_syntax::hir::{Capture, Class, ClassUnicode, Hir, HirKind, Repetition};

use crate::check::Budget;

#[derive(Clone, Debug, Default)]
pub(crate) struct Automaton {
    states: Vec<State>,
    classes: Vec<ClassUnicode>,
    /// The first state and the direction of each lookaround, inner ones first. The pattern is last.
    passes: Vec<(StateId, Direction)>,
}

type StateId = usize;

#[derive(Clone, Copy, Debug)]
enum State {
    Match,
    Letter(char, StateId),
    Class(usize, StateId),
    Split(StateId, StateId),
    Edge(Look, StateId),
    Lookaround {
        pass: usize,
        must_match: bool,
        next: StateId,
    },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Direction {
    Forward,
    Backward,
}

const MATCH: StateId = 0;
/// Bounds the states, and thus the time for each character.
const PARTS_MAX: usize = 50_000;
/// Each lookaround takes a bit for each byte of the text.
const LOOKAROUNDS_MAX: usize = 32;
/// The parser refuses lookarounds, so they pass it as groups with these names and a number.
const LOOKAROUNDS: [(&str, &str, Direction, bool); 4] = [
    ("(?=", "__ahead", Direction::Backward, true),
    ("(?!", "__not_ahead", Direction::Backward, false),
    ("(?<=", "__behind", Direction::Forward, true),
    ("(?<!", "__not_behind", Direction::Forward, false),
];

impl Automaton {
    /// Compiles an expression in the syntax of Rust. The error names any mistake in its syntax.
    pub(crate) fn parse(mut source: String) -> Result<Self, Option<ErrorKind>> {
        for number in 0..=LOOKAROUNDS_MAX {
            let error = match regex_syntax::parse(&source) {
                Ok(parsed) => return Self::of(&parsed).ok_or(None),
                Err(regex_syntax::Error::Parse(error)) => error,
                Err(_) => return Err(None),
            };
            if *error.kind() != ErrorKind::UnsupportedLookAround {
                return Err(Some(error.kind().clone()));
            }

            let opening = error.span().start.offset..error.span().end.offset;
            let mut kinds = LOOKAROUNDS.iter();
            let kind = kinds.find(|it| source.get(opening.clone()) == Some(it.0));
            let (_, name, ..) = kind.ok_or(None)?;
            source.replace_range(opening, &format!("(?P<{name}{number}>"));
        }
        Err(None)
    }

    fn of(parsed: &Hir) -> Option<Self> {
        let mut builder = Builder::default();
        builder.push(State::Match);
        builder.pass(parsed, Direction::Forward)?;
        Some(builder.automaton)
    }

    pub(crate) fn bytes(&self) -> usize {
        let classes = self.classes.iter().map(|it| size_of_val(it.ranges()));
        size_of_val(&*self.states) + classes.sum::<usize>()
    }

    pub(crate) fn matches(&self, text: &str, budget: &mut Budget) -> bool {
        let mut passes = Vec::new();
        for (start, direction) in &self.passes {
            passes.push(self.scan(text, (*start, *direction), &passes, budget));
        }
        passes.last().is_some_and(Places::has_any)
    }

    /// Returns the places at which a match ends, wherever it begins.
    fn scan(
        &self,
        text: &str,
        (start, direction): (StateId, Direction),
        earlier: &[Places],
        budget: &mut Budget,
    ) -> Places {
        let mut ends = Places(vec![0; text.len() / 64 + 1]);
        let mut last_visits = vec![usize::MAX; self.states.len()];
        budget.spend(self.states.len() / 64);

        let edges = LookMatcher::new();
        let mut letters = text.chars();
        let mut open = Vec::new();
        let mut later = Vec::new();
        loop {
            let rest = letters.as_str().len();
            let (at, letter) = match direction {
                Direction::Forward => (text.len() - rest, letters.next()),
                Direction::Backward => (rest, letters.next_back()),
            };

            let mut steps = 0_usize;
            open.push(start);
            while let Some(id) = open.pop() {
                steps += 1;
                match last_visits.get_mut(id) {
                    Some(last) if *last != at => *last = at,
                    _ => continue,
                }
                match *self.states.get(id).expect("each state has a visit") {
                    State::Match => ends.insert(at),
                    State::Letter(only, next) if letter == Some(only) => later.push(next),
                    State::Class(class, next) if self.is_in(class, letter) => later.push(next),
                    State::Split(one, other) => open.extend([one, other]),
                    State::Edge(edge, next) if edges.matches(edge, text.as_bytes(), at) => {
                        open.push(next);
                    }
                    State::Lookaround {
                        pass,
                        must_match,
                        next,
                    } => {
                        if earlier.get(pass).is_some_and(|it| it.has(at)) == must_match {
                            open.push(next);
                        }
                    }
                    State::Letter(..) | State::Class(..) | State::Edge(..) => {}
                }
            }

            budget.spend(steps.div_ceil(4));
            if letter.is_none() || budget.is_spent() {
                return ends;
            }
            std::mem::swap(&mut open, &mut later);
        }
    }

    fn is_in(&self, class: usize, letter: Option<char>) -> bool {
        let Some((class, letter)) = self.classes.get(class).zip(letter) else {
            return false;
        };
        let at = class.ranges().partition_point(|it| it.end() < letter);
        let range = class.ranges().get(at);
        range.is_some_and(|it| it.start() <= letter)
    }
}

/// A set of offsets in a text.
struct Places(Vec<u64>);

impl Places {
    fn insert(&mut self, at: usize) {
        if let Some(word) = self.0.get_mut(at / 64) {
            *word |= 1 << (at % 64);
        }
    }

    fn has(&self, at: usize) -> bool {
        let word = self.0.get(at / 64);
        word.is_some_and(|it| it >> (at % 64) & 1 == 1)
    }

    fn has_any(&self) -> bool {
        self.0.iter().any(|it| *it != 0)
    }
}

/// Its functions return `None` for an expression that is too large or unsupported.
#[derive(Default)]
struct Builder {
    automaton: Automaton,
    parts: usize,
    /// The class or pass of each part, by its address, so that repetitions share them.
    shared: BTreeMap<*const Hir, usize>,
}

impl Builder {
    fn push(&mut self, state: State) -> StateId {
        self.parts += 1;
        self.automaton.states.push(state);
        self.automaton.states.len() - 1
    }

    fn pass(&mut self, part: &Hir, direction: Direction) -> Option<usize> {
        let start = self.part(part, MATCH, direction)?;
        self.automaton.passes.push((start, direction));
        Some(self.automaton.passes.len() - 1)
    }

    /// Returns the first state of a part that continues at `next`.
    fn part(&mut self, part: &Hir, mut next: StateId, direction: Direction) -> Option<StateId> {
        // An empty part has no state, but repeating it takes time.
        self.parts += 1;
        if self.parts > PARTS_MAX {
            return None;
        }

        match part.kind() {
            HirKind::Empty => {}
            HirKind::Literal(literal) => {
                for letter in last_first(str::from_utf8(&literal.0).ok()?.chars(), direction) {
                    next = self.push(State::Letter(letter, next));
                }
            }
            HirKind::Class(class) => {
                let class = self.class(part, class)?;
                next = self.push(State::Class(class, next));
            }
            // The tables for the word boundaries of Unicode may be absent.
            HirKind::Look(_) if part.properties().look_set().contains_word_unicode() => {
                return None;
            }
            HirKind::Look(edge) => {
                next = self.push(State::Edge(Look::from_repr(edge.as_repr())?, next));
            }
            HirKind::Repetition(repetition) => next = self.repeated(repetition, next, direction)?,
            HirKind::Capture(group) => next = self.group(part, group, next, direction)?,
            HirKind::Concat(parts) => {
                for inner in last_first(parts.iter(), direction) {
                    next = self.part(inner, next, direction)?;
                }
            }
            HirKind::Alternation(parts) => {
                let (first, others) = parts.split_first()?;
                let end = next;
                next = self.part(first, end, direction)?;
                for inner in others {
                    let start = self.part(inner, end, direction)?;
                    next = self.push(State::Split(start, next));
                }
            }
        }
        Some(next)
    }

    fn class(&mut self, part: &Hir, class: &Class) -> Option<usize> {
        if let Some(known) = self.shared.get(&std::ptr::from_ref(part)) {
            return Some(*known);
        }

        let at = self.automaton.classes.len();
        self.automaton.classes.push(match class {
            Class::Unicode(class) => class.clone(),
            Class::Bytes(class) => class.to_unicode_class()?,
        });
        self.shared.insert(part, at);
        Some(at)
    }

    fn repeated(
        &mut self,
        repetition: &Repetition,
        end: StateId,
        direction: Direction,
    ) -> Option<StateId> {
        let mut next = end;
        if let Some(most) = repetition.max {
            for _ in repetition.min..most {
                let start = self.part(&repetition.sub, next, direction)?;
                next = self.push(State::Split(start, end));
            }
        } else {
            // The loop needs its own number before its body exists.
            next = self.push(State::Match);
            let start = self.part(&repetition.sub, next, direction)?;
            *self.automaton.states.get_mut(next)? = State::Split(start, end);
        }

        for _ in 0..repetition.min {
            next = self.part(&repetition.sub, next, direction)?;
        }
        Some(next)
    }

    fn group(
        &mut self,
        part: &Hir,
        group: &Capture,
        next: StateId,
        direction: Direction,
    ) -> Option<StateId> {
        let name = group.name.as_deref().unwrap_or_default();
        let kind = LOOKAROUNDS.iter().find(|it| name.starts_with(it.1));
        let Some(&(_, _, inner_direction, must_match)) = kind else {
            return self.part(&group.sub, next, direction);
        };

        let pass = match self.shared.get(&std::ptr::from_ref(part)) {
            Some(known) => *known,
            None => self.pass(&group.sub, inner_direction)?,
        };
        self.shared.insert(part, pass);
        Some(self.push(State::Lookaround {
            pass,
            must_match,
            next,
        }))
    }
}

/// Returns the parts of a sequence against the direction of reading, because states point onwards.
fn last_first<T>(parts: impl DoubleEndedIterator<Item = T>, direction: Direction) -> Vec<T> {
    match direction {
        Direction::Forward => parts.rev().collect(),
        Direction::Backward => parts.collect(),
    }
}
