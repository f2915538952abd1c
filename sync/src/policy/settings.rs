//! The settings of ordinary namespaces.
//!
//! A change on one node applies to all nodes.
//!
//! The recipe "Add a namespace setting" in `docs/recipes.md` lists all places that a new setting
//! needs.

use core::time::Duration;

use meshwork_crdt::Hlc;

use crate::io::Io;
use crate::key::{InvalidKey, Key};
use crate::message::policy::{Policy, is_own};
use crate::policy::token_ends::RECORDS_MAX;
use crate::policy::{Administration, Policies};
use crate::request::StoreFailure;
use crate::request::lifetime::Lifetime;

/// A setting of a namespace.
///
/// It replaces the previous value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum NamespaceSetting {
    /// The lifetime of keys after their last write. With `None`, keys have no deadline. A change
    /// does not affect the deadlines of existing keys.
    Lifetime(Option<Lifetime>),
    /// Whether selected members mirror the whole namespace, so that a single node can list it.
    /// Placement selects them by the name of the namespace.
    Together(bool),
    /// The number of members that hold each key. `None` stands for the usual number of replicas.
    ///
    /// Only the usual replicas count towards consistency levels. If the namespace is also
    /// [together](Self::Together), the number may be smaller, and is the number of members that
    /// mirror the whole namespace.
    Copies(Option<u8>),
    /// The time for which deleted and overwritten values can be restored. Zero disables the
    /// history, and `None` stands for 30 days.
    History(Option<Duration>),
    /// The number of members that hold the content of each file of more than 64 KiB, 1 to 8. `None`
    /// stands for two.
    FileCopies(Option<u8>),
}

/// The reason why a setting was refused.
///
/// The caller is at fault, and nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SetNamespace {
    /// The name of the namespace is invalid.
    #[error(transparent)]
    Name(#[from] InvalidKey),
    /// The setting is a lifetime, and the namespace belongs to the strong group or to the mesh
    /// itself.
    #[error(
        "the keys of {namespace} cannot expire: it is a strong namespace, holds claims, or is reserved for the mesh"
    )]
    Lasting {
        /// The namespace.
        namespace: String,
    },
    /// The setting concerns the copies of keys, and the namespace belongs to the strong group or to
    /// the mesh itself.
    #[error(
        "the replication of {namespace} cannot be set: it is a strong namespace, stored on the voters, or reserved for the mesh"
    )]
    Placed {
        /// The namespace.
        namespace: String,
    },
    /// The setting concerns deleted and overwritten values, and the namespace belongs to the strong
    /// group or to the mesh itself.
    #[error(
        "{namespace} cannot keep deleted or overwritten values: it is a strong namespace, or reserved for the mesh"
    )]
    NoHistory {
        /// The namespace.
        namespace: String,
    },
    /// The setting is the definition of an SQL view, and the namespace belongs to the strong group
    /// or to the mesh itself.
    #[error("{namespace} cannot have a view: it is a strong namespace, or reserved for the mesh")]
    NoView {
        /// The namespace.
        namespace: String,
    },
    /// The definition of the SQL view is too long.
    #[error("the columns and indexes of a view can have at most {max} bytes in total", max = VIEW_BYTES_MAX)]
    LongView,
    /// The number of copies is smaller than the number of replicas.
    #[error(
        "each key has {least} replicas, and cannot have fewer, since any two quorums must meet. Set `copies` to {least} or more, or add `together`"
    )]
    TooFewCopies {
        /// The number of replicas.
        least: usize,
    },
    /// The number of copies exceeds its limit.
    #[error("a key can be stored on at most {max} machines", max = COPIES_MAX)]
    TooManyCopies,
    /// The number of copies of files is outside its limits.
    #[error("the content of a file can be stored on 1 to {max} machines", max = FILE_COPIES_MAX)]
    FileCopies,
    /// The setting concerns files, which the namespace cannot have, because it belongs to the
    /// strong group or to the mesh itself.
    #[error("{namespace} has no files: it is a strong namespace, or reserved for the mesh")]
    NoFiles {
        /// The namespace.
        namespace: String,
    },
    /// The maximum number of namespaces with further copies is reached.
    #[error("the limit of {max} namespaces with `together` or `copies` is reached: reset one first", max = GATHERED_MAX)]
    TooManyGathered,
    /// This node is a limited member.
    #[error("this node is limited: it may only {may}. Run this on a member without limits")]
    NotAllowed {
        /// The rights of this node.
        may: String,
    },
    /// The maximum number of namespace records is reached.
    #[error("the limit of {max} namespaces with settings is reached", max = RECORDS_MAX)]
    Full,
    /// The disk accepts no writes. Nothing has changed.
    #[error(transparent)]
    Store(#[from] StoreFailure),
}

impl Policies {
    fn check_setting(
        &self,
        namespace: &str,
        setting: NamespaceSetting,
        least: usize,
        io: &Io,
    ) -> Result<(), SetNamespace> {
        let is_ordinary = !self.is_strong(namespace) && !is_own(namespace);
        let name = || namespace.to_owned();
        match setting {
            NamespaceSetting::Lifetime(lifetime)
                if is_ordinary && (lifetime.is_none() || !self.has_claims(namespace)) =>
            {
                return Ok(());
            }
            NamespaceSetting::Lifetime(_) => {
                return Err(SetNamespace::Lasting { namespace: name() });
            }
            NamespaceSetting::History(_) if is_ordinary => return Ok(()),
            NamespaceSetting::History(_) => {
                return Err(SetNamespace::NoHistory { namespace: name() });
            }
            NamespaceSetting::FileCopies(_) if !is_ordinary => {
                return Err(SetNamespace::NoFiles { namespace: name() });
            }
            NamespaceSetting::FileCopies(copies) => {
                let fits = copies.is_none_or(|copies| (1..=FILE_COPIES_MAX).contains(&copies));
                return fits.then_some(()).ok_or(SetNamespace::FileCopies);
            }
            NamespaceSetting::Together(_) | NamespaceSetting::Copies(_) if !is_ordinary => {
                return Err(SetNamespace::Placed { namespace: name() });
            }
            NamespaceSetting::Together(false) | NamespaceSetting::Copies(None) => return Ok(()),
            NamespaceSetting::Copies(Some(copies)) if usize::from(copies) < least => {
                let least = io.config.replication_factor;
                return Err(SetNamespace::TooFewCopies { least });
            }
            NamespaceSetting::Copies(Some(copies)) if copies > COPIES_MAX => {
                return Err(SetNamespace::TooManyCopies);
            }
            NamespaceSetting::Together(true) | NamespaceSetting::Copies(Some(_)) => {}
        }
        let others = self.gathered();
        let others = others.filter(|(other, _)| *other != namespace).count();
        match others < GATHERED_MAX {
            true => Ok(()),
            false => Err(SetNamespace::TooManyGathered),
        }
    }
}

impl Policy {
    /// Returns a record that changes one setting.
    fn with_setting(&self, now: Hlc, setting: NamespaceSetting) -> Self {
        let (field, value) = match setting {
            NamespaceSetting::Lifetime(lifetime) => return self.with_lifetime(now, lifetime),
            NamespaceSetting::Together(true) => (Self::TOGETHER, vec![1]),
            NamespaceSetting::Together(false) => (Self::TOGETHER, Vec::new()),
            NamespaceSetting::Copies(copies) => (Self::COPIES, copies.into_iter().collect()),
            NamespaceSetting::History(time) => {
                let ms = time.map(|time| u64::try_from(time.as_millis()).unwrap_or(u64::MAX));
                let ms = ms.map(|ms| ms.to_be_bytes().to_vec());
                (Self::HISTORY, ms.unwrap_or_default())
            }
            NamespaceSetting::FileCopies(copies) => {
                (Self::FILE_COPIES, copies.into_iter().collect())
            }
        };
        self.with(field, now, value)
    }
}

/// Maximum number of namespaces with further copies. Each selected member receives reports of all
/// their changes.
pub(crate) const GATHERED_MAX: usize = 32;

/// Maximum length of the definition of a view, in bytes. The record of a namespace has room for it
/// beside all other settings.
const VIEW_BYTES_MAX: usize = 8 << 10;

/// The largest number of copies that a setting can ask for. For each number that is used, the
/// placement of all partitions is computed and stays in memory.
const COPIES_MAX: u8 = 16;

/// The largest number of members that hold the content of a file because of a setting.
const FILE_COPIES_MAX: u8 = 8;

impl Administration<'_> {
    /// Changes settings of a namespace on all nodes.
    ///
    /// Either all of them are changed, or none.
    ///
    /// # Errors
    /// [`SetNamespace`] if one of the settings is refused.
    pub fn set_namespace(
        &mut self,
        wall_ms: u64,
        namespace: &str,
        settings: &[NamespaceSetting],
    ) -> Result<(), SetNamespace> {
        Key::new(namespace, b"*")?;
        let together = settings.iter().rev().find_map(|setting| match setting {
            NamespaceSetting::Together(together) => Some(*together),
            NamespaceSetting::Lifetime(_)
            | NamespaceSetting::Copies(_)
            | NamespaceSetting::History(_)
            | NamespaceSetting::FileCopies(_) => None,
        });
        let is_together = together.unwrap_or_else(|| self.policies.policy(namespace).is_together());
        let least = match is_together {
            true => 1,
            false => self.io.config.replication_factor,
        };
        for setting in settings {
            self.policies
                .check_setting(namespace, *setting, least, self.io)?;
        }
        self.admit_settings(namespace)?;
        for setting in settings {
            let now = self.io.stamp(wall_ms);
            let policy = self.policies.policy(namespace).with_setting(now, *setting);
            self.policies.say(namespace.to_owned(), policy, self.io);
        }
        Ok(())
    }

    /// Checks whether this node may change the settings of a namespace, and makes room for them.
    pub(super) fn admit_settings(&mut self, namespace: &str) -> Result<(), SetNamespace> {
        let allowed = self.policies.rights.check_unlimited(&self.io.me);
        allowed.map_err(|may| SetNamespace::NotAllowed { may })?;
        if !self.policies.make_room(namespace, None, self.io) {
            return Err(SetNamespace::Full);
        }
        Ok(self.io.check_reserve(0)?)
    }

    /// Sets the definition of a namespace's SQL view on all nodes. `None` removes the view.
    ///
    /// The engine stores and distributes the definition without reading it.
    ///
    /// # Errors
    /// [`SetNamespace`] if the definition is refused.
    pub fn set_view(
        &mut self,
        wall_ms: u64,
        namespace: &str,
        definition: Option<&[u8]>,
    ) -> Result<(), SetNamespace> {
        Key::new(namespace, b"*")?;
        let definition = definition.unwrap_or_default();
        if self.policies.is_strong(namespace) || is_own(namespace) {
            let namespace = namespace.to_owned();
            return Err(SetNamespace::NoView { namespace });
        }
        if definition.len() > VIEW_BYTES_MAX {
            return Err(SetNamespace::LongView);
        }
        self.admit_settings(namespace)?;
        let now = self.io.stamp(wall_ms);
        let known = self.policies.policy(namespace);
        let policy = known.with(Policy::VIEW, now, definition.to_vec());
        self.policies.say(namespace.to_owned(), policy, self.io);
        Ok(())
    }

    /// Changes the lifetime of keys in a namespace on all nodes.
    ///
    /// `None` removes it.
    ///
    /// # Errors
    /// [`SetNamespace`] if the setting is refused.
    pub fn set_lifetime(
        &mut self,
        wall_ms: u64,
        namespace: &str,
        lifetime: Option<Lifetime>,
    ) -> Result<(), SetNamespace> {
        self.set_namespace(wall_ms, namespace, &[NamespaceSetting::Lifetime(lifetime)])
    }
}
