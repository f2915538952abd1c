//! The names of leaves, and their labels.
//!
//! The key `roster/NAME/` is a map. A leaf that wants a free name adds itself to the contenders on a
//! majority, and then reads them from a majority. Of two leaves, at least one sees the other and
//! withdraws. A leaf that is alone becomes the holder, until an operator replaces it.

use std::collections::BTreeMap;

use meshwork_crdt::{CausalContext, Kind, Object, Op, Value};
use meshwork_leaf_core::{
    Denial, Labels, LeafId, NAME_LABEL, decode, encode, is_label, printable, segment,
};
use meshwork_sync::{Key, Level, Work, WorkFunction};

use super::records::{ROSTER, key_of, unavailable};
use crate::mesh::{Mesh, Options, RequestError};
use crate::planted::{NodeBug, planted};

/// The labels or the holder of a name were not changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ManageLeaf {
    /// No leaf has this id, and none has ever held this name.
    #[error("no leaf has this id or holds this name: see `meshwork leaves`")]
    Unknown,
    /// The leaf cannot have labels, because these belong to a name.
    #[error("this leaf has no name: open it with the name of its device")]
    NoName,
    /// The name of the leaf belongs to another one.
    #[error("another leaf holds the name of this one: see `meshwork leaves replace --help`")]
    NameTaken,
    /// A label breaks the rules in this message.
    #[error(
        "a leaf can have 16 labels. A key has up to 32 lower-case letters, digits, - and _, begins with a letter, and is neither id nor name. A value has 1 to 64 printable characters"
    )]
    Label,
    /// The records cannot be read or written at present. The call can be repeated.
    #[error("the records of the leaf are unavailable: {0}")]
    Unavailable(String),
}

#[derive(Debug, Default)]
pub(super) struct RosterEntry {
    pub(super) holder: Option<LeafId>,
    contenders: Vec<LeafId>,
    pub(super) labels: Labels,
}

type Managed<T> = Result<T, RequestError<ManageLeaf>>;

/// No label can have the names of these fields.
const HOLDER: &[u8] = b"#holder";
const CONTENDERS: &[u8] = b"#contenders";
const LABELS_MAX: usize = 16;

pub(super) fn roster_key(name: &str) -> Key {
    key_of(ROSTER, format_args!("{}/", segment(&printable(name))))
}

fn field(name: &[u8], kind: Kind, op: Op) -> Op {
    let (name, op) = (name.into(), op.into());
    Op::Field { name, kind, op }
}

fn failed(error: impl ToString) -> RequestError<ManageLeaf> {
    ManageLeaf::Unavailable(error.to_string()).into()
}

impl RosterEntry {
    pub(super) fn of(object: &Object) -> Self {
        let mut entry = Self::default();
        for (_, name, value) in object.as_map().into_iter().flat_map(|it| it.fields()) {
            match (name, value) {
                // There are several only if a majority has lost its data.
                (HOLDER, Value::Register(holders)) => {
                    let ids = holders
                        .siblings()
                        .filter_map(|it| Some((it.1, decode(it.2)?)));
                    entry.holder = ids.min().map(|it| it.1);
                }
                (CONTENDERS, Value::Set(ids)) => {
                    entry.contenders = ids.iter().filter_map(|it| decode(it)).collect();
                }
                (_, Value::Register(label)) => {
                    let text = |it: &[u8]| String::from_utf8_lossy(it).into_owned();
                    let label = label.latest().map(|it| (text(name), text(it)));
                    entry.labels.extend(label);
                }
                _ => {}
            }
        }
        entry
    }
}

impl Mesh {
    /// Returns the labels of a leaf, including its name. A free name becomes that of this leaf.
    pub(super) async fn hold_name(&self, name: &str, id: LeafId) -> Result<Labels, Denial> {
        (!name.is_empty()).then_some(()).ok_or(Denial::NoName)?;
        let key = roster_key(name);
        let mut entry = RosterEntry::of(&self.read_best(&key).await.map_err(unavailable)?);
        if entry.holder.is_none() {
            let contended = Box::pin(self.contend(&key, id)).await;
            entry = contended.ok_or(Denial::NameUnconfirmed)?;
        }
        if entry.holder != Some(id) && !planted(NodeBug::LeafNameShared) {
            return Err(Denial::NameTaken);
        }
        entry.labels.insert(NAME_LABEL.into(), name.into());
        Ok(entry.labels)
    }

    /// Returns the entry of a name once it has a holder.
    async fn contend(&self, key: &Key, id: LeafId) -> Option<RosterEntry> {
        self.reaches(key, Level::Quorum).await.then_some(())?;
        let write = async |name, kind, op| {
            let written = self.write_best(key, field(name, kind, op).into()).await;
            (written.ok()? == Level::Quorum).then_some(())
        };
        write(CONTENDERS, Kind::Set, Op::Insert(encode(&id))).await?;
        let found = self.read(key, CausalContext::new(), Options::level(Level::Quorum));
        let mut entry = RosterEntry::of(&found.await.ok()?.object);
        if entry.holder.is_none() && entry.contenders == [id] {
            write(HOLDER, Kind::Register, Op::Put(encode(&id))).await?;
            entry.holder = Some(id);
        } else if entry.holder != Some(id) {
            write(CONTENDERS, Kind::Set, Op::Remove(encode(&id))).await;
        }
        entry.holder.map(|_| entry)
    }

    /// Reads the entry of a name that a leaf has held.
    async fn roster_entry(&self, name: &str) -> Managed<Object> {
        let found = self.read_best(&roster_key(name)).await;
        let found = found.map_err(failed)?;
        Ok(found
            .has_value()
            .then_some(found)
            .ok_or(ManageLeaf::Unknown)?)
    }

    /// Applies operations to an entry as it was read.
    async fn edit_entry(&self, name: &str, read: Object, operations: Vec<Op>) -> Managed<()> {
        let edit = WorkFunction::new(move |draft| {
            let mut operations = operations.iter();
            operations.try_for_each(|it| draft.apply(it).map(drop))
        });
        for work in [Work::Merge(read), edit.into()] {
            let written = self.write_best(&roster_key(name), work).await;
            written.map_err(failed)?;
        }
        Ok(())
    }

    /// Sets labels of a leaf, which is named by its id or by the name that it holds. `None` removes
    /// a label. Returns all of its labels.
    ///
    /// A label such as `group` replaces `{group}` in the rights of the leaf. Labels belong to the
    /// name, and so pass to a [replacement](Self::replace_leaf). The leaf holds its name from now on.
    ///
    /// # Errors
    /// [`ManageLeaf`].
    pub async fn label_leaf(
        &self,
        leaf: &str,
        changes: BTreeMap<String, Option<String>>,
    ) -> Result<BTreeMap<String, String>, RequestError<ManageLeaf>> {
        let is_value = |it: &String| !it.is_empty() && printable(it) == *it;
        let is_sound = changes.len() <= 2 * LABELS_MAX
            && changes.iter().all(|(key, value)| {
                is_label(key) && key != NAME_LABEL && value.as_ref().is_none_or(is_value)
            });
        is_sound.then_some(()).ok_or(ManageLeaf::Label)?;
        let mesh = self.without_session();
        let name = match leaf.parse() {
            Ok(id) => mesh.name_of(id).await?,
            Err(_) => leaf.to_owned(),
        };
        let read = mesh.roster_entry(&name).await?;
        let (mut labels, mut operations) = (RosterEntry::of(&read).labels, Vec::new());
        for (key, value) in changes {
            let op = value.clone().map_or(Op::Delete, |it| Op::Put(it.into()));
            operations.push(field(key.as_bytes(), Kind::Register, op));
            labels.remove(&key);
            labels.extend(value.map(|it| (key, it)));
        }
        (labels.len() <= LABELS_MAX)
            .then_some(())
            .ok_or(ManageLeaf::Label)?;
        mesh.edit_entry(&name, read, operations).await?;
        Ok(labels)
    }

    /// Lets a leaf hold the name that it has reported, and returns it.
    async fn name_of(&self, id: LeafId) -> Managed<String> {
        let found = self
            .leaves(&id.to_string(), "", 1)
            .await
            .map_err(failed)?
            .pop();
        let name = found
            .filter(|it| !it.revoked)
            .ok_or(ManageLeaf::Unknown)?
            .name;
        match self.hold_name(&name, id).await {
            Ok(_) => Ok(name),
            Err(Denial::NoName) => Err(ManageLeaf::NoName.into()),
            Err(Denial::NameTaken) => Err(ManageLeaf::NameTaken.into()),
            Err(_) => Err(failed("a new name needs a majority of the replicas")),
        }
    }

    /// Revokes the leaf that holds a name, and returns its id. The next leaf that connects with this
    /// name and a valid ticket gets the name, its labels and its keys.
    ///
    /// The changes and readings that still wait on the revoked device are not delivered.
    ///
    /// # Errors
    /// [`ManageLeaf`].
    pub async fn replace_leaf(
        &self,
        name: &str,
    ) -> Result<Option<LeafId>, RequestError<ManageLeaf>> {
        let mesh = self.without_session();
        let read = mesh.roster_entry(name).await?;
        let holder = RosterEntry::of(&read).holder;
        if let Some(holder) = holder {
            mesh.revoke_leaf(holder).await.map_err(failed)?;
        }
        // The empty holder keeps the entry, so that labels can be set before the next leaf arrives.
        let operations = vec![
            field(HOLDER, Kind::Register, Op::Put(Vec::new())),
            field(CONTENDERS, Kind::Set, Op::Delete),
        ];
        mesh.edit_entry(name, read, operations).await?;
        Ok(holder)
    }
}
