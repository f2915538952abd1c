//! Ordered lists.

use alloc::boxed::Box;
use alloc::vec::Vec;
use core::cmp::Ordering;

use crate::kinds::chunked::ChunkedMap;
use crate::kinds::leaf::{Leaf, wire_of_leaf};
use crate::kinds::place::Place;
use crate::kinds::places::Places;
use crate::kinds::{Operated, Operation, len_of_store};
use crate::wire::{StoreReader, StoreWriter, Wire};
use crate::{Contexts, DecodeObject, Dot, DotFun, DotStore, Edit, Hlc, Merges, Op, Stamp};

/// A list with movable elements, such as the tasks on a board or the songs in a playlist.
///
/// For texts, use [`crate::Document`]. The id of an element is the dot that inserted it. If an
/// element is moved and written concurrently, both changes apply. Of two concurrent moves, or of
/// two writes, the one with the later timestamp counts, and no element is duplicated. A move or a
/// write wins over a concurrent removal. Elements that one replica inserts in one go stay together.
///
/// The list has one live dot for each element, with about 60 bytes beside the value. Reading sorts
/// the elements, in `O(n log n)` time. An insertion at either end takes `O(log n)` time. The first
/// other edit on a replica looks for the next element among all others, in `O(n)` time. The replica
/// then keeps an index of the places, with which each further edit takes `O(log n)` time. Copies of
/// a list share their elements and this index in chunks.
///
/// Source: Kleppmann, "Moving elements in list CRDTs" (2020). Places follow Weidner and Kleppmann
/// (2023). Where we differ: place and value share one cell, which records when each of them last
/// changed, so a move needs no second identity.
#[derive(Clone, Debug, Default)]
pub struct Sequence(
    /// The elements by their ids.
    ChunkedMap<Dot, DotFun<Cell>>,
    /// The index of places, on a replica that inserts and moves elements.
    Option<Box<Places>>,
    /// The least and the greatest place so far, each with its element, which may have left it.
    Option<Box<[(Place, Dot); 2]>>,
);

len_of_store!(Sequence, "elements");

/// Minimum number of elements for which a list has an index of its places.
const INDEXED_MIN: usize = 64;

/// The state of an element after one write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Cell {
    moved: Hlc,
    written: Hlc,
    place: Place,
    value: Vec<u8>,
}

/// The state of an element after all writes.
struct Element<'a> {
    id: Dot,
    place: &'a Cell,
    value: &'a Cell,
}

impl Sequence {
    /// Returns the elements in order, each with its id and value.
    #[must_use]
    pub fn elements(&self) -> Vec<(Dot, &[u8])> {
        let mut elements = self.sorted();
        let named = elements
            .drain(..)
            .map(|element| (element.id, &*element.value.value));
        named.collect()
    }

    /// Returns the first element with its id and value, without sorting the others.
    #[must_use]
    pub fn first(&self) -> Option<(Dot, &[u8])> {
        let first = match &self.1 {
            Some(places) => self.first_of(places.behind(None)),
            None => self
                .end(0)
                .or_else(|| self.unsorted().min_by(Element::order)),
        };
        first.map(|element| (element.id, &*element.value.value))
    }

    /// Returns the last element with its id and value, without sorting the others.
    #[must_use]
    pub fn last(&self) -> Option<(Dot, &[u8])> {
        let last = match &self.1 {
            Some(places) => self.first_of(places.backward()),
            None => self
                .end(1)
                .or_else(|| self.unsorted().max_by(Element::order)),
        };
        last.map(|element| (element.id, &*element.value.value))
    }

    /// Returns whether the list contains the element with this id.
    #[must_use]
    pub fn contains(&self, element: Dot) -> bool {
        self.0.get(&element).is_some()
    }

    /// Returns the latest timestamp.
    #[must_use]
    pub fn hlc_max(&self) -> Option<Hlc> {
        let cells = self.0.iter().flat_map(|(_, cells)| cells.iter());
        cells.map(|(_, cell)| cell.moved.max(cell.written)).max()
    }

    /// Inserts a value behind the element `after`, or at the start of the list.
    ///
    /// # Errors
    /// [`EditSequence`] if `after` does not exist, or there is no room behind it. Nothing has
    /// changed.
    pub fn insert(
        &self,
        (dot, hlc): (Dot, Hlc),
        after: Option<Dot>,
        value: Vec<u8>,
    ) -> Result<Edit<Self>, EditSequence> {
        let cell = Cell {
            moved: hlc,
            written: hlc,
            place: self.place_behind(dot, after, None)?,
            value,
        };
        Ok(Edit::nothing(Self::of(dot, dot, cell)))
    }

    /// Moves an element behind `after`, or to the start of the list.
    ///
    /// # Errors
    /// [`EditSequence`] if one of the elements does not exist, or there is no room behind `after`.
    /// Nothing has changed.
    pub fn move_to(
        &self,
        (dot, hlc): (Dot, Hlc),
        element: Dot,
        after: Option<Dot>,
    ) -> Result<Edit<Self>, EditSequence> {
        let found = self.element(element)?;
        let cell = Cell {
            moved: later(hlc, found.place.moved),
            written: found.value.written,
            place: self.place_behind(dot, after, Some(element))?,
            value: found.value.value.clone(),
        };
        Ok(self.replace(dot, element, cell))
    }

    /// Writes the value of an element.
    ///
    /// # Errors
    /// [`EditSequence::NoElement`] if the element does not exist. Nothing has changed.
    pub fn put(
        &self,
        (dot, hlc): (Dot, Hlc),
        element: Dot,
        value: Vec<u8>,
    ) -> Result<Edit<Self>, EditSequence> {
        let found = self.element(element)?;
        let cell = Cell {
            moved: found.place.moved,
            written: later(hlc, found.value.written),
            place: found.place.place.clone(),
            value,
        };
        Ok(self.replace(dot, element, cell))
    }

    /// Removes an element.
    ///
    /// It stays if it is moved or written concurrently. Removing an unknown element has no effect.
    #[must_use]
    pub fn remove(&self, element: Dot) -> Edit<Self> {
        match self.0.get(&element) {
            Some(seen) => Edit::over(Self::default(), seen),
            None => Edit::nothing(Self::default()),
        }
    }

    /// Returns the list with other ids of its elements.
    pub(crate) fn with_ids(&self, new_id: impl Fn(Dot) -> Dot) -> Self {
        let elements = self
            .0
            .iter()
            .rev()
            .map(|(id, cells)| (new_id(*id), cells.clone()));
        Self::of_all(elements)
    }

    fn of(element: Dot, dot: Dot, cell: Cell) -> Self {
        Self::of_all([(element, DotFun::of(dot, cell))])
    }

    fn of_all(elements: impl IntoIterator<Item = (Dot, DotFun<Cell>)>) -> Self {
        let mut list = Self::default();
        elements.into_iter().for_each(|it| list.adopt(it.0, it.1));
        list
    }

    fn adopt(&mut self, element: Dot, cells: DotFun<Cell>) {
        if !cells.is_empty() {
            self.widen_ends(element, &cells);
            self.0.insert(element, cells);
        }
    }

    fn widen_ends(&mut self, element: Dot, cells: &DotFun<Cell>) {
        for (_, cell) in cells.iter() {
            let new = (cell.place.clone(), element);
            match self.2.as_deref_mut() {
                None => self.2 = Some([new.clone(), new].into()),
                Some([_, last]) if *last < new => *last = new,
                Some([first, _]) if new < *first => *first = new,
                Some(_) => {}
            }
        }
    }

    /// Returns the first (0) or the last (1) element, if it has the outermost place so far.
    fn end(&self, side: usize) -> Option<Element<'_>> {
        let (place, id) = self.2.as_ref()?.get(side)?;
        self.element(*id).ok().filter(|it| it.place.place == *place)
    }

    /// Changes the cells of an existing element, and removes it with its last cell.
    fn change(&mut self, element: Dot, change: &mut dyn FnMut(&mut DotFun<Cell>)) {
        self.0.retain_at(&element, |cells| {
            change(cells);
            !cells.is_empty()
        });
    }

    /// Keeps cells by their elements and dots. Chunks that lose no cell stay shared.
    fn retain_cells(&mut self, keep: &mut dyn FnMut(Dot, Dot) -> bool) {
        let mut gone = Vec::new();
        for (id, cells) in self.0.iter() {
            for (dot, _) in cells.iter() {
                if !keep(*id, dot) {
                    gone.push((*id, dot));
                }
            }
        }
        while let Some(&(id, _)) = gone.last() {
            let others = gone.iter().rposition(|it| it.0 != id);
            let mut own = gone.drain(others.map_or(0, |it| it + 1)..).peekable();
            let mut stays = |dot| own.next_if_eq(&(id, dot)).is_none();
            self.change(id, &mut |cells| cells.retain(&mut stays));
        }
    }

    fn replace(&self, dot: Dot, element: Dot, cell: Cell) -> Edit<Self> {
        let seen = self.0.get(&element).cloned().unwrap_or_default();
        Edit::over(Self::of(element, dot, cell), &seen)
    }

    fn element(&self, id: Dot) -> Result<Element<'_>, EditSequence> {
        let cells = self.0.get(&id).ok_or(EditSequence::NoElement(id))?;
        Element::of(id, cells).ok_or(EditSequence::NoElement(id))
    }

    fn unsorted(&self) -> impl Iterator<Item = Element<'_>> {
        let elements = self.0.iter();
        elements.filter_map(|(id, cells)| Element::of(*id, cells))
    }

    fn sorted(&self) -> Vec<Element<'_>> {
        let mut sorted: Vec<Element<'_>> = self.unsorted().collect();
        sorted.sort_unstable_by(Element::order);
        sorted
    }

    /// Returns the element of the first entry of the index that is not outdated.
    fn first_of<'a>(
        &self,
        mut entries: impl Iterator<Item = (&'a Place, Dot)>,
    ) -> Option<Element<'_>> {
        let is_current = |(place, element): &(&Place, Dot)| self.place_of(*element) == Some(*place);
        let (_, element) = entries.find(is_current)?;
        self.element(element).ok()
    }

    /// Returns a place behind `after`, as if the element `without` had been removed.
    fn place_behind(
        &self,
        dot: Dot,
        after: Option<Dot>,
        without: Option<Dot>,
    ) -> Result<Place, EditSequence> {
        let left = match after {
            Some(after) => Some(&self.element(after)?.place.place),
            None => None,
        };
        // Two concurrent moves can lead to the same place. The new place is behind all elements
        // there.
        let right = self.next_place(left, without.filter(|_| without != after));
        let taken = |place: &Place| self.is_taken(place);
        Place::between(left, right, dot, taken).ok_or(EditSequence::TooDeep)
    }

    /// Returns the place of the next element behind `left`, or of the first element. The element
    /// `without` is passed over.
    fn next_place(&self, left: Option<&Place>, without: Option<Dot>) -> Option<&Place> {
        if let Some(places) = &self.1 {
            let mut others = places
                .behind(left)
                .filter(|(_, element)| Some(*element) != without);
            let next = others.find(|(place, element)| self.place_of(*element) == Some(*place));
            return next.map(|(place, _)| place);
        }
        match self.end(left.is_some().into()) {
            Some(last) if left == Some(&last.place.place) => return None,
            Some(first) if left.is_none() && Some(first.id) != without => {
                return Some(&first.place.place);
            }
            Some(_) | None => {}
        }
        let others = self.0.iter().filter(|(id, _)| Some(*id) != without);
        let places = others.filter_map(|(_, cells)| place_in(cells));
        places
            .filter(|right| left.is_none_or(|left| left < *right))
            .min()
    }

    /// Returns whether any write has put an element at this place.
    fn is_taken(&self, place: &Place) -> bool {
        let is_here = |cells: &DotFun<Cell>| cells.iter().any(|(_, cell)| cell.place == *place);
        let is_within = |[first, last]: &[(Place, Dot); 2]| first.0 <= *place && *place <= last.0;
        match &self.1 {
            _ if !self.2.as_deref().is_some_and(is_within) => false,
            Some(places) => places
                .at(place)
                .any(|(_, element)| self.0.get(&element).is_some_and(is_here)),
            None => self.0.iter().any(|(_, cells)| is_here(cells)),
        }
    }

    fn place_of(&self, element: Dot) -> Option<&Place> {
        place_in(self.0.get(&element)?)
    }

    /// Adapts the index of places to a delta that was just joined.
    fn index(&mut self, delta: &Self, contexts: &Contexts<'_>) {
        let is_small = delta.len() <= self.len() / 8;
        if let Some(places) = self.1.as_mut().filter(|_| is_small) {
            let changed = delta
                .0
                .iter()
                .filter_map(|(id, _)| Some((id, self.0.get(id)?)));
            for (element, cells) in changed {
                let cells = cells.iter();
                cells.for_each(|(_, cell)| places.insert(&cell.place, *element));
            }
        }
        // Entries of removed elements stay until they are as many as the others.
        let fits = |places: &Places| is_small && places.len() <= 2 * self.0.len();
        if self.1.as_deref().is_some_and(fits) {
            return;
        }
        self.1 = None;
        let ends = self.end(0).zip(self.end(1));
        let is_at_end = ends.is_some_and(|it| delta.contains(it.0.id) || delta.contains(it.1.id));
        if contexts.is_own_write() && self.len() >= INDEXED_MIN && !is_at_end {
            let cells = self.0.iter().flat_map(|(id, cells)| {
                let cells = cells.iter();
                cells.map(move |(_, cell)| (cell.place.clone(), *id))
            });
            self.1 = Some(Box::new(cells.collect()));
        }
    }
}

/// The index of places follows from the elements.
impl PartialEq for Sequence {
    fn eq(&self, other: &Self) -> bool {
        self.len() == other.len() && self.0.iter().eq(other.0.iter())
    }
}

impl Eq for Sequence {}

impl DotStore for Sequence {
    fn join(&mut self, other: &Self, contexts: &Contexts<'_>) {
        // An element that was never moved or written has its id as its only live dot.
        for removed in contexts.first_removed() {
            if !other.contains(removed) {
                self.change(removed, &mut |it| {
                    it.retain(&mut |dot| contexts.meet_mine(dot))
                });
            }
        }
        for (id, theirs) in other.0.iter() {
            if self.contains(*id) {
                self.widen_ends(*id, theirs);
                self.change(*id, &mut |mine| mine.join(theirs, contexts));
            } else {
                self.adopt(*id, theirs.kept(&mut |dot| contexts.takes_theirs(dot)));
            }
        }
        if !contexts.all_met() {
            self.retain_cells(&mut |id, dot| {
                contexts.all_met() || other.contains(id) || contexts.meet_mine(dot)
            });
        }
        if self.1.is_some() || contexts.is_own_write() {
            self.index(other, contexts);
        }
    }

    fn has_entries_of(&self, part: &Self) -> bool {
        part.0
            .iter()
            .all(|(id, cells)| self.0.get(id) == Some(cells))
    }

    fn visit(&self, visitor: &mut dyn FnMut(Dot)) {
        self.0.iter().for_each(|(_, cells)| cells.visit(visitor));
    }

    fn retain(&mut self, keep: &mut dyn FnMut(Dot) -> bool) {
        self.retain_cells(&mut |_, dot| keep(dot));
    }

    fn kept(&self, keep: &mut dyn FnMut(Dot) -> bool) -> Self {
        let mut kept = Self::default();
        for (id, cells) in self.0.iter() {
            kept.adopt(*id, cells.kept(keep));
        }
        kept
    }

    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl Wire for Sequence {
    fn write(&self, writer: &mut StoreWriter) {
        writer.writer.length(self.len());
        for (id, cells) in self.0.iter() {
            id.with_bytes(|bytes| writer.writer.string(bytes));
            cells.write(writer);
        }
    }

    fn read(reader: &mut StoreReader<'_>, depth: usize) -> Result<Self, DecodeObject> {
        let elements = reader.some_entries(|reader| {
            let id =
                <Dot as Leaf>::from_bytes(reader.reader.key()?).ok_or(DecodeObject::BadValue)?;
            Ok((id, DotFun::read(reader, depth)?))
        })?;
        Ok(Self::of_all(elements))
    }
}

impl<'a> Element<'a> {
    fn of(id: Dot, cells: &'a DotFun<Cell>) -> Option<Self> {
        Some(Self {
            id,
            place: latest(cells, |cell| cell.moved)?,
            value: latest(cells, |cell| cell.written)?,
        })
    }

    /// Compares two elements by their order in the list.
    fn order(a: &Self, b: &Self) -> Ordering {
        let places = a.place.place.cmp(&b.place.place);
        places.then(a.id.cmp(&b.id))
    }
}

/// Returns the write with the latest timestamp of this sort.
fn latest(cells: &DotFun<Cell>, stamp: fn(&Cell) -> Hlc) -> Option<&Cell> {
    let latest = cells.iter().max_by_key(|(dot, cell)| (stamp(cell), *dot));
    latest.map(|(_, cell)| cell)
}

/// Returns the present place of an element.
fn place_in(cells: &DotFun<Cell>) -> Option<&Place> {
    latest(cells, |cell| cell.moved).map(|cell| &cell.place)
}

/// Returns a timestamp that is later than `seen`, even if the clock has not reached this time.
fn later(hlc: Hlc, seen: Hlc) -> Hlc {
    hlc.max(Hlc::from_bits(seen.to_bits().saturating_add(1)))
}

impl PartialOrd for Cell {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// The order of the encodings.
impl Ord for Cell {
    fn cmp(&self, other: &Self) -> Ordering {
        let order = |cell: &Self| (cell.moved, cell.written, cell.place.steps());
        let in_order = order(self).cmp(&order(other));
        in_order
            .then_with(|| self.place.cmp(&other.place))
            .then_with(|| self.value.cmp(&other.value))
    }
}

impl Leaf for Cell {
    fn to_bytes(&self) -> Vec<u8> {
        let place = self.place.to_bytes();
        let length = u32::try_from(place.len()).expect("a path has 1,000 steps at the most");
        [
            &self.moved.to_bits().to_be_bytes()[..],
            &self.written.to_bits().to_be_bytes(),
            &length.to_be_bytes(),
            &place,
            &self.value,
        ]
        .concat()
    }

    fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (moved, rest) = bytes.split_first_chunk()?;
        let (written, rest) = rest.split_first_chunk()?;
        let (length, rest) = rest.split_first_chunk()?;
        let length = usize::try_from(u32::from_be_bytes(*length)).ok()?;
        let (place, value) = rest.split_at_checked(length)?;
        Some(Self {
            moved: Hlc::from_bits(u64::from_be_bytes(*moved)),
            written: Hlc::from_bits(u64::from_be_bytes(*written)),
            place: Place::from_bytes(place)?,
            value: value.to_vec(),
        })
    }
}

wire_of_leaf!(Cell);

/// The list was not changed, because the caller has an old version of it, or because a limit is
/// reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EditSequence {
    /// The element no longer exists. Read the list again.
    #[error("there is no element {0}: read the list again")]
    NoElement(Dot),
    /// Many elements were inserted alternately between two others, and the paths of their places
    /// have become too long. Write the list anew.
    #[error("no room is left between two elements: write the list again")]
    TooDeep,
}

impl Operated for Sequence {
    fn operate(&self, stamp: &Stamp, op: &Op, _: &Merges) -> Operation<Self> {
        let by = (stamp.dot, stamp.hlc);
        if let Op::InsertAfter { after, value } = op {
            return Ok(Some(self.insert(by, *after, value.clone())?));
        }
        if let Op::MoveAfter { element, after } = op {
            return Ok(Some(self.move_to(by, *element, *after)?));
        }
        if let Op::WriteElement { element, value } = op {
            return Ok(Some(self.put(by, *element, value.clone())?));
        }
        if let Op::RemoveElement(element) = op {
            return Ok(Some(self.remove(*element)));
        }
        Ok(None)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::Index;

    use super::*;
    use crate::{Causal, ReplicaId};

    fn stamp(replica: u8, counter: u64) -> Stamp {
        Stamp {
            dot: Dot::new(ReplicaId::from_bytes([replica; 8]), counter),
            claim_after: None,
            hlc: Hlc::new(counter / 3, 0),
        }
    }

    /// Carries out one of four operations on an element, or behind another one.
    fn edit(
        list: &Sequence,
        by: &Stamp,
        what: u8,
        [element, after]: [Option<Dot>; 2],
    ) -> Result<Edit<Sequence>, EditSequence> {
        let (by, value) = ((by.dot, by.hlc), alloc::vec![what]);
        match (what, element) {
            (0, Some(element)) => list.move_to(by, element, after),
            (1, Some(element)) => list.put(by, element, value),
            (2, Some(element)) => Ok(list.remove(element)),
            (_, _) => list.insert(by, after, value),
        }
    }

    proptest! {
        #[test]
        fn an_index_of_places_changes_no_result(
            steps in prop::collection::vec((0..2_u8, 0..6_u8, any::<[Index; 2]>(), any::<bool>()), 0..60),
        ) {
            let mut states = [Causal::<Sequence>::default(), Causal::default()];
            for counter in 1..=80 {
                let by = stamp(0, counter);
                // Only the last insertion is at neither end, and builds the index.
                let list = states[0].store();
                prop_assert!(list.1.is_none());
                let after = if counter == 80 { list.first() } else { list.last().filter(|_| counter % 2 == 0) };
                let edit = edit(list, &by, 3, [None, after.map(|it| it.0)]).unwrap();
                states[0].join_own(&edit.at(&by));
            }
            prop_assert!(states[0].store().1.is_some());
            let copy = states[0].clone();
            prop_assert!(copy.store().1.is_some());
            states[1].join(&copy);
            prop_assert!(states[1].store().1.is_none());
            let mut late = Vec::new();
            for (counter, (at, what, chosen, is_late)) in (100..).zip(steps) {
                let (own, other) = (usize::from(at), usize::from(1 - at));
                let list = states[own].store();
                let elements = list.elements();
                prop_assert_eq!(list.first(), elements.first().copied());
                prop_assert_eq!(list.last(), elements.last().copied());
                let ids: Vec<Dot> = elements.iter().map(|(id, _)| *id).collect();
                let ends = [None, ids.first().copied(), ids.last().copied()];
                let choices = [ends.repeat(20), ids.into_iter().map(Some).collect()].concat();
                let chosen = chosen.map(|index| *index.get(&choices));
                let by = stamp(at, counter);
                let edited = edit(list, &by, what, chosen);
                let without_index = list.kept(&mut |_| true);
                prop_assert_eq!([list.first(), list.last()], [without_index.first(), without_index.last()]);
                prop_assert_eq!(&edited, &edit(&without_index, &by, what, chosen));
                // Ends beyond all places leave only the scans.
                let beyond = Place::from_bytes(&[u8::MAX; 20]).unwrap();
                let ends = [Place::default(), beyond].map(|it| (it, by.dot));
                let scanned = Sequence(list.0.clone(), None, Some(ends.into()));
                prop_assert_eq!(&edited, &edit(&scanned, &by, what, chosen));
                let delta = edited.unwrap().at(&by);
                states[own].join_own(&delta);
                match is_late {
                    true => late.push((other, delta)),
                    false => states[other].join(&delta),
                }
            }
            late.iter().for_each(|(at, delta)| states[*at].join(delta));
            prop_assert_eq!(&states[0], &states[1]);
        }

        #[test]
        fn cells_are_in_the_order_of_their_encodings(
            cells in prop::collection::vec((0..3_u64, 0..3_u64, 0..3_u64, prop::collection::vec(0..3_u8, 0..3)), 2),
        ) {
            let cells: Vec<Cell> = cells.into_iter().map(|(moved, written, at, value)| {
                let first = Place::between(None, None, stamp(1, at + 1).dot, |_| false).unwrap();
                let below = Place::between(Some(&first), None, stamp(2, 1).dot, |_| false).unwrap();
                let place = if at == 0 { below } else { first };
                let (moved, written) = (Hlc::new(moved, 0), Hlc::new(written, 0));
                Cell { moved, written, place, value }
            }).collect();
            let bytes = [0, 1].map(|at| cells[at].to_bytes());
            prop_assert_eq!(cells[0].cmp(&cells[1]), bytes[0].cmp(&bytes[1]));
        }
    }
}
