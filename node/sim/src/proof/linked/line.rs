//! The line between simulated meshes, and the check of all that crosses it.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures::channel::oneshot;
use meshwork_node::internals::access::DeadlineClock;
use meshwork_node::internals::backup::decode;
use meshwork_node::internals::linked::{
    LinkError, LinkLine, LinkResult, answer_link, seal, unseal,
};
use meshwork_sync::{Grant, Prefix, Right};

use crate::queue::{ms, secs};
use crate::reach::Reach;
use crate::violation::Violation;
use crate::world::World;

/// The word in all names and values that must not cross.
pub(super) const PRIVATE: &str = "private";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum LineFault {
    #[default]
    None,
    Cut,
    /// The line has 64 kbit/s.
    Thin,
    /// Bytes of requests and answers change, below the checksum.
    Garbles,
    /// The keys of answers move to another namespace.
    Renames,
}

/// The state that all lines of a run share.
#[derive(Debug, Default)]
pub(super) struct SharedLines {
    pub(super) fault: Cell<LineFault>,
    pub(super) bytes: Cell<usize>,
    pub(super) comparisons: Cell<usize>,
}

/// The line from one machine of a target. A token is the name of the namespace that it may link.
#[derive(Clone)]
pub(super) struct SimLinkLine {
    pub(super) target: World,
    pub(super) machine: usize,
    pub(super) source: World,
    pub(super) shared: Rc<SharedLines>,
}

impl SimLinkLine {
    async fn carry(&self, mut message: Vec<u8>) -> Option<Vec<u8>> {
        let find = |message: &[u8], word: &str| {
            message
                .windows(word.len())
                .position(|it| it == word.as_bytes())
        };
        if find(&message, PRIVATE).is_some() {
            let leak = Violation::Client("a private name has crossed a link".into());
            self.target.inner.borrow_mut().violate(leak);
        }
        self.shared.bytes.update(|it| it + message.len());
        self.target.sleep(ms(75)).await;
        match self.shared.fault.get() {
            LineFault::None => {}
            LineFault::Cut => return None,
            LineFault::Thin => self.target.sleep(ms(message.len() as u64 / 8)).await,
            LineFault::Garbles => {
                let [how, byte, high, low, ..] = self.target.random().to_le_bytes();
                let at = usize::from(u16::from_be_bytes([high, low])) % message.len();
                match how % 8 {
                    0 => message.truncate(at),
                    1 => drop(message.splice(at..at, [0xff; 9])),
                    2..5 => {
                        *message.get_mut(at)? = byte;
                        for world in [&self.source, &self.target] {
                            world.inner.borrow_mut().garbled.push(message.clone());
                        }
                    }
                    _ => {}
                }
            }
            LineFault::Renames => {
                // A request has its prefix at the beginning.
                if let Some(at) = find(&message, "mixed").filter(|at| *at > 2) {
                    *message.get_mut(at)? = b'f';
                }
            }
        }
        Some(message)
    }

    async fn exchange(
        &self,
        address: usize,
        token: &str,
        request: &[u8],
    ) -> Option<LinkResult<Vec<u8>>> {
        let asks_for_sums = matches!(decode::<(Prefix, u8)>(request), Some((_, 2)));
        self.shared
            .comparisons
            .update(|it| it + usize::from(asks_for_sums));
        let request = self.carry(request.to_vec()).await?;
        let machine = self.source.members().into_iter().cycle().nth(address)?;
        let (mesh, clock) = (
            self.source.mesh(machine)?.without_session(),
            Reach::new(&self.source, machine),
        );
        let grants = [Grant {
            right: Right::Link,
            within: Some(Prefix::whole(token)),
        }];
        let (done, answer) = oneshot::channel();
        self.source.spawn(async move {
            drop(done.send(answer_link(&mesh, &request, &grants, &clock).await))
        });
        let answer = tokio::select! {
            biased;
            answer = answer => answer.ok()?,
            () = self.target.sleep(secs(30)) => return None,
        };
        Some(match answer {
            Ok(sealed) => Ok(seal(&self.carry(unseal(&sealed)?).await?)),
            Err(error) => Err(error),
        })
    }
}

impl LinkLine for SimLinkLine {
    async fn ask(&self, address: usize, token: &str, request: &[u8]) -> LinkResult<Vec<u8>> {
        let answer = self.exchange(address, token, request).await;
        answer.unwrap_or_else(|| Err(LinkError::Unavailable("no answer".into())))
    }
}

impl DeadlineClock for SimLinkLine {
    fn now_ms(&self) -> u64 {
        self.target.clock_ms(self.machine)
    }

    async fn sleep(&self, time: Duration) {
        // Without its long pauses, a link decodes more garbage.
        let is_hurried = self.shared.fault.get() == LineFault::Garbles && time != secs(1);
        self.target
            .sleep(if is_hurried { ms(10) } else { time })
            .await;
    }
}
