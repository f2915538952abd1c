//! Waits until a mesh has converged, and checks its final state.

use std::fmt;
use std::time::Duration;

use meshwork_node::Options;
use meshwork_sync::Key;

use super::{Client, Oracle, Shows, Violation};

/// A mesh did not reach the required state in time.
#[derive(Debug, Clone)]
pub struct Unsettled {
    /// The keys that a node did not return, each with the number of the node.
    pub unread: Vec<(u32, Key)>,
    /// The broken promises in the final state.
    pub violations: Vec<Violation>,
}

impl std::error::Error for Unsettled {}

/// Reads every key through every node, until all nodes show the required values. Returns how long
/// this took.
///
/// Call it once the faults have ended and no client writes. If every node is a replica, level
/// `local` is the strictest, because each node must then have all data itself. Otherwise, use level
/// `one`.
///
/// # Errors
/// [`Unsettled`] with everything that is still wrong after `within`.
pub async fn settle<C: Client>(
    oracle: &Oracle,
    nodes: &[(u32, &C)],
    options: Options,
    within: Duration,
) -> Result<Duration, Unsettled> {
    let Some((_, clock)) = nodes.first() else {
        return Ok(Duration::ZERO);
    };
    let start = clock.now();
    loop {
        let waited = clock.now().saturating_sub(start);
        let (mut shows, mut unread) = (Shows::new(), Vec::new());
        for (node, client) in nodes {
            let shown = shows.entry(*node).or_default();
            for key in oracle.keys() {
                match client.read(&key, options).await {
                    Ok(seen) => drop(shown.insert(key, seen)),
                    Err(_) => unread.push((*node, key)),
                }
            }
        }
        let violations = if unread.is_empty() {
            oracle.check_end(&shows)
        } else {
            Vec::new()
        };
        if unread.is_empty() && violations.is_empty() {
            return Ok(clock.now().saturating_sub(start));
        }
        // A link that broke while its node was frozen must first be noticed and replaced. Requests
        // from before that get no answer.
        let patience = if unread.is_empty() {
            within
        } else {
            within.max(ANSWER_PATIENCE)
        };
        if waited >= patience {
            return Err(Unsettled { unread, violations });
        }
        clock.sleep(PAUSE).await;
    }
}

/// The time in which a node must answer for all keys.
const ANSWER_PATIENCE: Duration = Duration::from_secs(10);

/// The pause between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

impl fmt::Display for Unsettled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (node, key) in &self.unread {
            writeln!(f, "node {node} does not answer for {key}")?;
        }
        for violation in &self.violations {
            writeln!(f, "{violation}")?;
        }
        Ok(())
    }
}
