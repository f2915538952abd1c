//! Handles for sequences.

use std::ops::Range;
use std::time::Duration;

use meshwork_sync::{InvalidKey, Key};

use super::handle::{STRONG_TIMEOUT, StrongFailure, unexpected};
use super::{Outcome, Request};
use crate::mesh::Mesh;

/// A sequence of numbers from 1, each of which is drawn only once in the whole mesh.
///
/// A later number is always greater. Each call of [`next`](Self::next) is one request to the strong
/// group, so draw many numbers at a time. [`Mesh::ids`] is faster if the numbers may have gaps.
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

impl Mesh {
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
