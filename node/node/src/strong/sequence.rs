//! Handles for sequences.

use std::ops::Range;
use std::time::Duration;

use meshwork_strong::RESTORES;
use meshwork_strong::internals::{CONTINUE_MAX, sequences_in};
use meshwork_sync::{InvalidKey, Key, Terms};

use super::handle::{STRONG_TIMEOUT, StrongFailure, unexpected};
use super::restores::STEP_TIMEOUT;
use super::{Backup, FetchBackup, Outcome, Query, Request, SequenceStatus, StrongError};
use crate::mesh::{Mesh, RequestError};

/// A sequence of numbers from 1, each of which is drawn only once in the whole mesh.
///
/// A later number is greater, except after [`continue_at`](Self::continue_at).
///
/// Each call of [`next`](Self::next) is one request to the strong group, so draw many numbers at a
/// time. [`Mesh::ids`] is faster if the numbers may have gaps.
///
/// ```no_run
/// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// let invoices = mesh.sequence_named("billing/invoices")?;
/// for number in invoices.next(10).await? {
///     println!("invoice {number}");
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct StrongSequence {
    mesh: Mesh,
    sequence: Key,
    timeout: Duration,
}

/// A sequence was not continued.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ContinueSequence {
    /// The number may have been issued. The sequence is unchanged.
    #[error("the numbers below {lowest} count as issued: choose {lowest} or more")]
    Issued {
        /// The lowest number at which the sequence can continue.
        lowest: u64,
    },
    /// The number is 0, or too near to the numbers after a jump. The sequence is unchanged.
    #[error("choose a number from 1 to {CONTINUE_MAX}")]
    OutOfRange,
    /// A voter or learner cannot apply the request. The sequence is unchanged.
    #[error(
        "{member} has a copy of the strong group, and runs an earlier release: upgrade or remove it first"
    )]
    NeedsUpgrade {
        /// The name of the member.
        member: String,
    },
    /// The request to the group failed. It can be repeated.
    #[error(transparent)]
    Request(#[from] StrongFailure),
}

impl Mesh {
    /// Lists the sequences of applications. This fetches the whole state of the strong group.
    ///
    /// # Errors
    /// [`StrongFailure`] if no majority of the voters answers in time.
    pub async fn sequences(&self) -> Result<Vec<SequenceStatus>, StrongFailure> {
        self.find_strong(Query::Get(Vec::new()), STRONG_TIMEOUT)
            .await?;
        let state = self.strong_state_with(|key| key.namespace() == RESTORES);
        Ok(sequences_in(&state.await?))
    }

    /// Fetches the whole state of the group.
    pub(crate) async fn strong_state(&self) -> Result<Backup, StrongFailure> {
        self.strong_state_with(|_| true).await
    }

    /// Fetches the state of the group, and keeps only the wanted keys.
    pub(crate) async fn strong_state_with(
        &self,
        is_wanted: fn(&Key) -> bool,
    ) -> Result<Backup, StrongFailure> {
        // Unlike a backup, a read waits for the first leader of a new group.
        self.find_strong(Query::Get(Vec::new()), STEP_TIMEOUT)
            .await?;
        let mut download = self.backup_strong().await?;
        let mut bytes = download.buffer();
        loop {
            match download.next().await {
                Ok(Some(part)) => bytes.extend(part),
                Ok(None) => {
                    return Backup::decode_with(&bytes, is_wanted).map_err(|_damaged| unexpected());
                }
                Err(FetchBackup::Gone) => return Err(StrongError::Unavailable.into()),
                Err(FetchBackup::Request(error)) => return Err(error),
            }
        }
    }

    /// Returns a sequence by its name.
    ///
    /// This sends no request. A sequence needs no namespace, and every handle with the same name
    /// refers to the same sequence in the whole mesh. [`sequence_named`](Self::sequence_named)
    /// takes the name as text.
    #[must_use]
    pub fn sequence(&self, sequence: &Key) -> StrongSequence {
        StrongSequence {
            mesh: self.clone(),
            sequence: sequence.clone(),
            timeout: STRONG_TIMEOUT,
        }
    }

    /// Returns a sequence by its name as text, such as `"billing/invoices"`.
    ///
    /// # Errors
    /// [`InvalidKey`] if the text is not a namespace and a name, joined by `/`.
    pub fn sequence_named(&self, sequence: &str) -> Result<StrongSequence, InvalidKey> {
        Ok(self.sequence(&Key::parse(sequence)?))
    }
}

impl StrongSequence {
    /// Sets the timeout of each request, 5 s by default.
    #[must_use]
    pub const fn within(mut self, timeout: Duration) -> Self {
        self.timeout = timeout;
        self
    }

    /// Sets the next number, usually to undo the jump of a recovery or restore. Returns the
    /// [last known number](SequenceStatus::last_known), which `next` must exceed.
    ///
    /// **The lost group may have issued later numbers.** Choose `next` above those, and above all
    /// ranges that programs still hold. A continued sequence ends at 2^40. If the call is dropped,
    /// the sequence may have been continued.
    ///
    /// # Errors
    /// [`ContinueSequence`].
    pub async fn continue_at(&self, next: u64) -> Result<u64, ContinueSequence> {
        if !(1..=CONTINUE_MAX).contains(&next) {
            return Err(ContinueSequence::OutOfRange);
        }
        let act = |request| self.mesh.act_strong(None, request, self.timeout);
        let (namespace, sequence) = (RESTORES.into(), self.sequence.clone());
        act(Request::Create { namespace }).await?;
        let older = self.mesh.call(|node, _| node.voter_before(Terms::V6)).await;
        if let Some(member) = older.ok_or(RequestError::Stopped)? {
            return Err(ContinueSequence::NeedsUpgrade { member });
        }
        let Outcome::Drawn { first: lowest } = act(Request::Continue { sequence, next }).await?
        else {
            return Err(unexpected().into());
        };
        match next >= lowest {
            true => Ok(lowest.saturating_sub(1)),
            false => Err(ContinueSequence::Issued { lowest }),
        }
    }

    /// Draws the next `count` numbers.
    ///
    /// If the answer is lost, its numbers are skipped.
    ///
    /// # Errors
    /// [`StrongFailure`] if no majority of the voters answers in time.
    pub async fn next(&self, count: u32) -> Result<Range<u64>, StrongFailure> {
        let sequence = self.sequence.clone();
        let draw = Request::Draw { sequence, count };
        let drawn = self.mesh.act_strong(None, draw, self.timeout).await?;
        let Outcome::Drawn { first } = drawn else {
            return Err(unexpected());
        };
        Ok(first..first + u64::from(count))
    }
}
