//! The parameter `seen`, with which a late write keeps the values that its author has not seen.
//!
//! It names values by their hashes, so that a client can name its own writes before they are sent.

use meshwork_crdt::{ApplyOp, CausalContext, Draft, Op};

use super::DoorFailure;

#[derive(Clone, Debug)]
pub(super) struct SeenValues {
    at_ms: u64,
    hashes: Vec<u32>,
}

impl SeenValues {
    pub(super) fn parse(text: &str) -> Result<Self, DoorFailure> {
        let mut parts = text.split('.');
        let at_ms = parts.next().and_then(|it| it.parse().ok());
        let parsed = at_ms.zip(parts.map(|it| it.parse().ok()).collect());
        let message = "seen must be a time and hashes, as numbers with dots between them";
        let (at_ms, hashes) = parsed.ok_or_else(|| DoorFailure::bad("bad_query", message))?;
        Ok(Self { at_ms, hashes })
    }

    fn has(&self, value: &[u8]) -> bool {
        let step = |hash: u32, byte: &u8| (hash ^ u32::from(*byte)).wrapping_mul(16_777_619);
        self.hashes.contains(&value.iter().fold(0x811c_9dc5, step))
    }

    pub(super) fn replace(&self, draft: &mut Draft<'_>, op: &Op) -> Result<(), ApplyOp> {
        let siblings = draft
            .object()
            .as_register()
            .into_iter()
            .flat_map(|it| it.siblings());
        let (seen, unseen): (Vec<_>, Vec<_>) = siblings.partition(|it| self.has(it.2));
        let is_seen = |versions: Vec<Vec<u8>>| versions.iter().all(|it| self.has(it));
        if unseen.is_empty() || draft.object().record_versions().is_some_and(is_seen) {
            return draft.apply(op).map(drop);
        }
        // An unseen update keeps the whole record.
        let stays = matches!(op, Op::Delete) && draft.object().record_edits().is_some();
        let seen = CausalContext::from_dots(seen.into_iter().filter(|_| !stays).map(|it| it.0));
        draft.backdate(self.at_ms.saturating_add(1));
        draft.apply_over(op, &seen).map(drop)
    }
}
