//! Violations: the promises of Meshwork that a run can see broken.

use meshwork_crdt::Dot;
use meshwork_sync::{Key, Level};

use super::workload::StrongWrong;

/// A promise of Meshwork that a run has seen broken.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the message of a variant explains its fields")]
#[non_exhaustive]
pub enum Violation {
    /// Invariant 1: a write was acknowledged before it was durable where its consistency level
    /// requires.
    #[error(
        "n{machine} acknowledged {dot:?} of {key} at level {level}, which needs {needed} disks; it is durable on {durable:?}, its place is on {replicas:?}"
    )]
    NotDurable {
        machine: usize,
        key: Key,
        dot: Dot,
        level: Level,
        needed: usize,
        durable: Vec<usize>,
        replicas: Vec<usize>,
    },
    /// Invariant 2: one dot stands for two writes.
    #[error("n{machine} gave {dot:?} to a write of {key}; it is a write of {before} already")]
    DotTwice {
        machine: usize,
        dot: Dot,
        key: Key,
        before: Key,
    },
    /// A replica counts towards quorums, but lacks a write that a quorum acknowledged before the
    /// node became a replica.
    #[error(
        "n{machine} counts for quorums of {key}, and lacks {dot:?}, which was acknowledged at {level} before it came in"
    )]
    CountsTooEarly {
        machine: usize,
        key: Key,
        dot: Dot,
        level: Level,
    },
    /// A session was shown less than it had seen or written before.
    #[error("n{machine} shows less of {key} than the session that asks has seen")]
    WentBack { machine: usize, key: Key },
    /// A node dropped a copy that a replica lacks.
    #[error("n{machine} drops its copy of {key}, and its replica n{lacks} lacks some of it")]
    DroppedTooEarly {
        machine: usize,
        key: Key,
        lacks: usize,
    },
    /// A node sent an answer without a request over the same connection. The peer may take it for
    /// the answer to another request.
    #[error("n{from} answers question {id} of n{to}, which it was not asked over this connection")]
    AnswersUnasked { from: usize, to: usize, id: u64 },
    /// A node showed a peer a dot that it would use again after a crash.
    #[error("n{from} shows n{to} its dot {dot}, and has made durable only those up to {durable}")]
    SentTooEarly {
        from: usize,
        to: usize,
        dot: u64,
        durable: u64,
    },
    /// A node claims to have seen a put that it has lost in a crash. Its replicas would delete it.
    #[error(
        "n{machine} has lost {dot:?} of {key} in a crash, and reports it as seen while n{holder} has the value"
    )]
    LostPutCovered {
        machine: usize,
        key: Key,
        dot: Dot,
        holder: usize,
    },
    /// A node answered as if a key had never been written, although its record of the key is
    /// damaged.
    #[error("n{machine} shows nothing of {key}, of which its record is damaged")]
    DamageHidden { machine: usize, key: Key },
    /// A read at level `any` failed because other nodes were unreachable, although the node has a
    /// copy of the key.
    #[error("n{machine} does not show {key}, of which it has a copy")]
    CopyHidden { machine: usize, key: Key },
    /// A node returned outdated data without the mark that it may be outdated.
    #[error("n{machine} takes what it shows of {key} for current, and it is not")]
    Outdated { machine: usize, key: Key },
    /// A node accepted the removal of something that it had not seen, and that is still there.
    #[error("n{machine} accepted a removal from {key} that removed nothing")]
    NotRemoved { machine: usize, key: Key },
    /// A node reported all its writes as delivered, but one of them was not.
    #[error("n{machine} says that all has arrived, and {dot:?} of {key} is only on {durable:?}")]
    NotArrived {
        machine: usize,
        key: Key,
        dot: Dot,
        durable: Vec<usize>,
    },
    /// A node mirrors a namespace, but its data differs from that of the replicas.
    #[error("n{machine} keeps {key}, and has another version of it than its replicas")]
    NotKept { machine: usize, key: Key },
    /// A node lists a key that has no value, or does not list one that has.
    #[error("n{machine} {} {key}", if *.is_listed { "lists without a value" } else { "does not list" })]
    WrongNames {
        machine: usize,
        key: Key,
        is_listed: bool,
    },
    /// A key was deleted before it expired, or still exists long after that.
    #[error("n{machine} {} {key}", if *.is_there { "still has the expired key" } else { "let go too early of" })]
    WrongExpiry {
        machine: usize,
        key: Key,
        is_there: bool,
    },
    /// A stream stayed open for too long after its token had expired or was revoked.
    #[error("n{machine} still serves a stream of token {token:?}, which has ended")]
    OutlivesToken { machine: usize, token: String },
    /// A job of a queue was lost, invented, or done by a worker that no longer held it.
    #[error("job {job} {what}")]
    WrongJob { job: u32, what: String },
    /// A saga broke its rules, or did not end.
    #[error("saga {saga} {what}")]
    WrongSaga { saga: String, what: String },
    /// The content of a file was lost, or a content stayed without a file.
    #[error("content {content} {what}")]
    WrongContent { content: String, what: String },
    /// A node sent a frame that no transport accepts.
    #[error("n{machine} sent a frame of {bytes} bytes")]
    FrameTooLarge { machine: usize, bytes: usize },
    /// A node could not read a frame from an honest node.
    #[error("n{to} could not read a frame of n{from}: {reason}")]
    Unreadable {
        from: usize,
        to: usize,
        reason: String,
    },
    /// Events followed each other without end, and no time passed.
    #[error("events follow each other without end: {what}")]
    Spinning { what: String },
    /// A request was never answered, although its node was running.
    #[error("a request was never answered: {what}")]
    Unanswered { what: String },
    /// Long after the last fault, the nodes still disagreed or were not idle.
    #[error("{seconds} s after the last fault: {what}")]
    NotConverged { seconds: u64, what: String },
    /// Work took longer than its line explains.
    #[error("too slow: {0}")]
    TooSlow(String),
    /// A line carried many more bytes than the useful ones.
    #[error("too many bytes: {0}")]
    TooManyBytes(String),
    /// A client received an answer that it must not receive.
    #[error("{0}")]
    Client(String),
    /// Strong keys, sequences or locks broke their guarantees.
    #[error(transparent)]
    Strong(#[from] StrongWrong),
    /// A node panicked. Any panic is a bug of Meshwork.
    #[error("a node panicked: {0}")]
    Panicked(String),
    /// A store has failed the comparison with its witness, although it was not rolled back.
    #[error("n{machine} takes its store for an old copy")]
    TakenForCopy { machine: usize },
    /// Equal versions must mean equal states.
    #[error("n{machine} and another replica have one version of {key} with different contents")]
    ContentsDiffer { machine: usize, key: Key },
}

impl Violation {
    /// The kind of the violation, in a few words.
    #[must_use]
    pub const fn kind(&self) -> &'static str {
        match self {
            Self::NotDurable { .. } => "not durable",
            Self::TakenForCopy { .. } => "taken for a copy",
            Self::ContentsDiffer { .. } => "contents differ",
            Self::DotTwice { .. } => "dot used twice",
            Self::CountsTooEarly { .. } => "counts too early",
            Self::WentBack { .. } => "went back",
            Self::DroppedTooEarly { .. } => "dropped too early",
            Self::AnswersUnasked { .. } => "answers unasked",
            Self::SentTooEarly { .. } => "sent too early",
            Self::LostPutCovered { .. } => "lost put covered",
            Self::DamageHidden { .. } => "damage hidden",
            Self::CopyHidden { .. } => "copy hidden",
            Self::Outdated { .. } => "outdated",
            Self::NotRemoved { .. } => "not removed",
            Self::NotArrived { .. } => "not arrived",
            Self::NotKept { .. } => "not kept",
            Self::WrongNames { .. } => "wrong names",
            Self::WrongExpiry { .. } => "wrong expiry",
            Self::OutlivesToken { .. } => "outlives its token",
            Self::WrongJob { .. } => "wrong job",
            Self::WrongSaga { .. } => "wrong saga",
            Self::WrongContent { .. } => "wrong content",
            Self::FrameTooLarge { .. } => "frame too large",
            Self::Unreadable { .. } => "unreadable frame",
            Self::Spinning { .. } => "spinning",
            Self::Unanswered { .. } => "no answer",
            Self::NotConverged { .. } => "not converged",
            Self::TooSlow(_) => "too slow",
            Self::TooManyBytes(_) => "too many bytes",
            Self::Client(_) => "seen by a client",
            Self::Strong(_) => "strong keys",
            Self::Panicked(_) => "panic",
        }
    }
}
