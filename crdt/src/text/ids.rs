//! The ids of automerge, or types with the same order in a build without automerge.

#[cfg(feature = "document")]
pub(crate) use automerge::{ActorId, ChangeHash};

#[cfg(not(feature = "document"))]
pub(crate) use self::own::{ActorId, ChangeHash};

#[cfg(not(feature = "document"))]
mod own {
    use alloc::sync::Arc;

    #[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) struct ActorId(Arc<[u8]>);

    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub(crate) struct ChangeHash(pub(crate) [u8; 32]);

    impl ActorId {
        pub(crate) fn to_bytes(&self) -> &[u8] {
            &self.0
        }
    }

    impl From<&[u8]> for ActorId {
        fn from(bytes: &[u8]) -> Self {
            Self(bytes.into())
        }
    }
}
