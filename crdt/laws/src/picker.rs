//! The inputs of a call to a Rust adapter.

use std::fmt::Debug;

use crate::protocol::Request;

/// The source of all random values and times in an adapter. The kit shrinks and replays them.
///
/// The first choice of a write should select its operation. A write has 16 choices and other calls
/// have 2, after which each choice is 0. The picked values appear in the diagram.
#[derive(Debug, Default)]
pub struct Picker {
    pub(crate) request: Request,
    pub(crate) bounds: Vec<u32>,
    name: String,
    shown: Vec<String>,
}

impl Picker {
    pub(crate) fn new(request: Request) -> Self {
        Self {
            request,
            ..Self::default()
        }
    }

    /// Selects an operation, and names the step after it.
    pub fn operation<'a>(&mut self, names: &[&'a str]) -> &'a str {
        let name = names
            .get(self.index(names.len()))
            .copied()
            .unwrap_or_default();
        self.name(name);
        name
    }

    /// Names the step, in place of the values that were picked so far.
    pub fn name(&mut self, name: impl Into<String>) {
        (self.name, self.shown) = (name.into(), Vec::new());
    }

    /// Returns a number below `bound`, or 0 if `bound` is 0.
    pub fn int(&mut self, bound: u32) -> u32 {
        let number = self.choice(bound);
        self.show(number)
    }

    /// Returns one of these values, or `None` if there is none.
    pub fn of<T: Debug>(&mut self, values: impl IntoIterator<Item = T>) -> Option<T> {
        let values = Vec::from_iter(values);
        let index = self.index(values.len());
        values.into_iter().nth(index).map(|it| self.show(it))
    }

    /// Returns a string that no other write has. It must stay in the reads until a write that saw it
    /// removes it, so it does not suit a value that a concurrent write may overwrite.
    pub fn tag(&mut self) -> String {
        self.show(self.request.tag.clone().unwrap_or_default())
    }

    /// Returns the text of this write, which is sometimes empty, long or not ASCII.
    pub fn text(&mut self) -> String {
        self.show(self.request.text.clone().unwrap_or_default())
    }

    /// The clock of the replica, in milliseconds since 1970. It can stall and go back.
    #[must_use]
    pub const fn clock(&self) -> u64 {
        self.request.clock
    }

    /// The number of the replica, from 0.
    #[must_use]
    pub const fn replica(&self) -> u8 {
        self.request.replica
    }

    pub(crate) fn description(&self) -> String {
        match self.shown.is_empty() {
            true => self.name.clone(),
            false => format!("{}({})", self.name, self.shown.join(", ")),
        }
    }

    pub(crate) fn index(&mut self, len: usize) -> usize {
        self.choice(len.try_into().unwrap_or(u32::MAX)) as usize
    }

    fn choice(&mut self, bound: u32) -> u32 {
        let choice = self
            .request
            .choices
            .get(self.bounds.len())
            .copied()
            .unwrap_or(0);
        self.bounds.push(bound);
        choice % bound.max(1)
    }

    fn show<T: Debug>(&mut self, value: T) -> T {
        self.shown.push(format!("{value:?}"));
        value
    }
}
