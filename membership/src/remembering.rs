//! The storage of members on disk.
//!
//! Changes are written after a short delay, so that many of them become one write.

use core::time::Duration;

use crate::{Claim, Membership, Meta, NodeId, Output, Remembered, State, Time};

impl Membership {
    /// Schedules an update of a member's entry on disk.
    pub(crate) fn remember(&mut self, now: Time, id: NodeId) {
        self.unsaved.insert(id);
        self.clocks
            .save
            .get_or_insert(now + self.config.remember_delay);
    }

    /// Stores a member at once that was unknown until now, or was removed. If a crash made a node
    /// forget that there are other members, it would consider itself to be the whole mesh, and
    /// acknowledge writes alone that require a quorum.
    pub(crate) fn remember_at_once(&mut self, id: NodeId) {
        // A store with other members but without this node looks like that of an earlier member,
        // whose replicas must not count. A founder may admit a member before its first save.
        let saves_me = !self.awaits_list() && self.unsaved.contains(&self.me.id);
        let own_entry = saves_me.then_some(self.me.id);

        for id in own_entry.into_iter().chain([id]) {
            self.unsaved.remove(&id);
            let remembered = self.to_remember(id);
            self.outputs.extend(remembered.map(Output::Remember));
        }
    }

    /// Returns all entries that are not on disk yet, without the usual delay, because the process
    /// is about to end.
    pub fn handle_stop(&mut self) {
        self.clocks.save = None;
        // The time for which members have been gone continues from the stored value.
        let gone = self
            .table
            .records()
            .filter(|record| !record.member.state.is_live());
        let gone: Vec<NodeId> = gone.map(|record| record.member.id).collect();
        self.unsaved.extend(gone);
        self.save();
    }

    pub(crate) fn save(&mut self) {
        // A node that has no entry about itself continues to wait for the member list after a
        // restart. Otherwise, it would mistake a part of the list for the whole.
        let is_waiting = self.awaits_list() && self.unsaved.remove(&self.me.id);
        for id in core::mem::take(&mut self.unsaved) {
            let output = match self.to_remember(id) {
                Some(remembered) => Output::Remember(remembered),
                None => Output::ForgetRemembered(id),
            };
            self.outputs.push_back(output);
        }
        if is_waiting {
            self.unsaved.insert(self.me.id);
        }
    }

    fn to_remember(&self, id: NodeId) -> Option<Remembered> {
        if let Some(tombstone) = self.expired.get(&id) {
            // Earlier releases skip this entry, because its time is over.
            return Some(Remembered {
                id,
                incarnation: tombstone.incarnation,
                state: State::Down,
                gone_for: Duration::from_secs(Claim::FOR_GOOD.into()),
                meta: Meta {
                    weight: 1,
                    ..Meta::default()
                },
            });
        }
        let (member, incarnation, gone_for) = if id == self.me.id {
            (&self.me, self.me.incarnation, Duration::ZERO)
        } else {
            let record = self.table.get(id)?;
            (
                &record.member,
                record.incarnation_with_meta(),
                Duration::from_secs(self.gone_secs(record).into()),
            )
        };
        Some(Remembered {
            id,
            incarnation,
            state: match member.state {
                State::Alive | State::Suspect => State::Alive,
                gone @ (State::Down | State::Left) => gone,
            },
            gone_for,
            meta: member.meta.clone(),
        })
    }
}
