//! Checks a strong group through every node, once the faults have ended.

use std::time::Duration;

use meshwork_sync::Key;

use super::linear::Op;
use super::strong_session::draw;
use super::{Failure, Host, StrongOracle, StrongWrong, strong_ask};

/// Reads every used key and draws from every used sequence through every node, and then checks all
/// answers of the run. Returns how long this took.
///
/// Call it once the faults have ended and no other client makes requests.
///
/// # Errors
/// [`StrongWrong`] if a node gets no answer within this time, or if a promise was broken, now or
/// before.
pub async fn settle_strong<H: Host>(
    oracle: &StrongOracle,
    nodes: &[(u32, &H)],
    within: Duration,
) -> Result<Duration, StrongWrong> {
    let Some((_, clock)) = nodes.first() else {
        return Ok(Duration::ZERO);
    };
    let begun = clock.now();
    for (node, host) in nodes {
        while let Err(error) = ask_all(oracle, *host).await {
            let spent = clock.now().saturating_sub(begun);
            if spent >= within {
                return Err(StrongWrong::Unanswered {
                    node: *node,
                    seconds: spent.as_secs(),
                    reason: error.to_string(),
                });
            }
            host.sleep(PAUSE).await;
        }
    }
    let mut wrongs = oracle.wrongs();
    wrongs.extend(oracle.check_sequences());
    wrongs.extend(oracle.check_histories());
    match wrongs.into_iter().next() {
        Some(wrong) => Err(wrong),
        None => Ok(clock.now().saturating_sub(begun)),
    }
}

async fn ask_all<H: Host>(oracle: &StrongOracle, host: &H) -> Result<(), Failure> {
    let down = || Failure::Refused("the node is down".into());
    let mesh = host.mesh().ok_or_else(down)?;
    for keys in oracle.keys().chunks(KEYS_AT_ONCE) {
        let ids: Vec<_> = keys
            .iter()
            .map(|key| oracle.begin(key, host.now(), Op::Read))
            .collect();
        let answer = strong_ask::read_all(&mesh, keys.to_vec(), PATIENCE).await;
        for (n, id) in ids.into_iter().enumerate() {
            let saw = answer.as_ref().map_err(Failure::clone).and_then(|saw| {
                let missing = || Failure::Unknown("a key is missing in the answer".into());
                saw.get(n).copied().ok_or_else(missing)
            });
            oracle.end(id, host.now(), saw);
        }
        answer?;
    }
    let mut sequences = oracle.sequences();
    if sequences.is_empty() {
        // The group must answer and agree on something in any case.
        sequences.extend(Key::parse("strong/sequence-0").ok());
    }
    for sequence in sequences {
        draw(oracle, host, &mesh, &sequence, 1, PATIENCE).await?;
    }
    Ok(())
}

/// The most keys in one request.
const KEYS_AT_ONCE: usize = 100;

/// The timeout of one request.
const PATIENCE: Duration = Duration::from_secs(5);

/// The pause before the next attempt.
const PAUSE: Duration = Duration::from_millis(200);
