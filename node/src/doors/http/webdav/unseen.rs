//! Files whose latest version a deletion has uncovered.
//!
//! Some programs save by deleting a file and then moving a temporary file to its name. The deletion
//! removes only the version that the program has read, so the move would replace a concurrent
//! version that no client has seen.

use std::collections::VecDeque;

use super::place::DavPlace;
use crate::locked::Locked;

/// The places of these files, until a client reads or writes them.
#[derive(Debug, Default)]
pub(super) struct UnseenFiles(Locked<VecDeque<DavPlace>>);

/// Maximum number of places. At the limit, the oldest is dropped.
const PLACES_MAX: usize = 1_024;

impl UnseenFiles {
    pub(super) fn add(&self, place: &DavPlace) {
        let mut places = self.0.lock();
        places.push_front(place.clone());
        places.truncate(PLACES_MAX);
    }

    pub(super) fn contains(&self, place: &DavPlace) -> bool {
        self.0.lock().contains(place)
    }

    pub(super) fn remove(&self, place: &DavPlace) {
        self.0.lock().retain(|known| known != place);
    }
}
