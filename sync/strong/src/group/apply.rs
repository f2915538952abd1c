//! Application of committed entries to the state.

use raft::eraftpb::{Entry, EntryType};

use super::{Effect, Group};
use crate::change::VotersChange;
use crate::command::Command;

impl Group {
    pub(super) fn apply(&mut self, entries: Vec<Entry>) {
        for entry in entries {
            self.applied = entry.index;
            self.since_snapshot += entry.data.len();
            let readable = match entry.entry_type {
                EntryType::EntryNormal => self.apply_commands(&entry),
                EntryType::EntryConfChange | EntryType::EntryConfChangeV2 => {
                    self.apply_change(&entry)
                }
            };
            if readable.is_none() {
                let newer =
                    "an entry cannot be read: it was written by a later release; upgrade this node";
                self.halted = Some(newer.into());
                return;
            }
        }
        self.advance();
        let due = self.reads.extract_if(.., |_, index| *index <= self.applied);
        let due: Vec<u64> = due.map(|(id, _)| id).collect();
        for id in due {
            self.after(self.barrier, Effect::Read(id));
        }
    }

    fn apply_commands(&mut self, entry: &Entry) -> Option<()> {
        if entry.data.is_empty() {
            return Some(());
        }
        let commands = match self.proposed_as(entry) {
            Some(commands) => commands,
            None => postcard::from_bytes(&entry.data).ok()?,
        };
        let (floor, needs_v6) = (self.state.floor(), commands.iter().any(Command::needs_v6));
        let answers = commands
            .into_iter()
            .map(|command| self.state.apply(command));
        let applied = Effect::Applied {
            index: entry.index,
            term: entry.term,
            answers: answers.collect(),
        };
        if self.state.floor() != floor || needs_v6 {
            self.compact_through = entry.index;
        }
        self.after(self.barrier, applied);
        Some(())
    }

    /// Returns the commands of an entry if this node has proposed it.
    fn proposed_as(&mut self, entry: &Entry) -> Option<Vec<Command>> {
        let mut found = None;
        while let Some(proposed) = self
            .proposed
            .pop_front_if(|proposed| proposed.index <= entry.index)
        {
            let same = (proposed.index, proposed.term) == (entry.index, entry.term);
            found = same.then_some(proposed.commands);
        }
        found
    }

    fn apply_change(&mut self, entry: &Entry) -> Option<()> {
        let change: VotersChange = if entry.context.is_empty() {
            VotersChange::default()
        } else {
            postcard::from_bytes(&entry.context).ok()?
        };
        if entry.index <= self.log().config().index {
            return Some(());
        }
        match self.raft.apply_conf_change(&change.to_raft()) {
            Ok(roles) => {
                let config = change.applied(entry.index, self.log().config(), &roles);
                self.raft.mut_store().set_config(config, &mut self.open);
                self.note_reconfigured();
            }
            // The change is invalid at this point of the log. It has no effect on any member.
            Err(error) => tracing::warn!(%error, "a change of the voters cannot be applied"),
        }
        Some(())
    }
}
