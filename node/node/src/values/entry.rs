//! The place of the value behind a view.

use meshwork_crdt::{
    ApplyOp, CausalContext, Dot, Draft, EditText, Kind, MvRegister, Object, Op, OrMap,
    RecordUpdate, Sequence, Value,
};
use meshwork_sync::{
    Expires, Found, InvalidKey, Key, Level, PublishError, ReadError, WorkFunction, WriteError,
    Written,
};

use super::change::{Answered, ChangeError};
use super::json::size::update_record;
use crate::keys::change_of;
use crate::mesh::{Mesh, Options, RequestError};
use crate::values::questions::{self, FieldPath};

/// A key of a namespace, or a field of a map in it, whose kind is not determined yet.
#[derive(Clone, Debug)]
pub(crate) struct ValueEntry {
    mesh: Mesh,
    key: Result<Key, InvalidKey>,
    options: Options,
    expires: Expires,
    /// The names of the outer maps, followed by that of the field. Empty for the key itself.
    path: Vec<Vec<u8>>,
}

/// A request through a [namespace](crate::Namespace) or a view failed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ValueError {
    /// The name of the key is invalid. The caller is at fault.
    #[error(transparent)]
    Key(#[from] InvalidKey),
    /// The write was refused, or not acknowledged in time.
    #[error(transparent)]
    Write(#[from] RequestError<WriteError>),
    /// The read was not answered.
    #[error(transparent)]
    Read(#[from] RequestError<ReadError>),
    /// The message was not published, and no subscriber has received it.
    #[error(transparent)]
    Publish(#[from] RequestError<PublishError>),
    /// An edit was outside the text. The caller is at fault, and nothing was written.
    #[error(transparent)]
    Edit(#[from] EditText),
    /// The key holds a value of another kind. The caller is at fault.
    #[error("the key has the type {found}, not {wanted}: open it as {found}, or use another key")]
    WrongKind {
        /// The kind of the present value.
        found: Kind,
        /// The kind of the view.
        wanted: Kind,
    },
    /// The value is not text. Read it as bytes.
    #[error("the value is not text: read it as bytes")]
    NotText,
    /// The value is not JSON of the requested type, or cannot be written as JSON.
    #[error("the value does not fit: {reason}")]
    Json {
        /// The place of the error and its reason.
        reason: String,
    },
}

impl ValueError {
    #[expect(
        clippy::needless_pass_by_value,
        reason = "so it is of use to `map_err`"
    )]
    pub(super) fn json(error: serde_json::Error) -> Self {
        let reason = error.to_string();
        Self::Json { reason }
    }
}

impl ValueEntry {
    pub(crate) const fn new(
        mesh: Mesh,
        key: Result<Key, InvalidKey>,
        expires: Expires,
        options: Options,
    ) -> Self {
        Self {
            mesh,
            key,
            options,
            expires,
            path: Vec::new(),
        }
    }

    /// Returns the place of a field in the map at this place.
    pub(super) fn field(&self, name: &str) -> Self {
        let mut field = self.clone();
        field.path.push(name.into());
        field
    }

    pub(super) const fn mesh(&self) -> &Mesh {
        &self.mesh
    }

    /// Applies an operation, which determines the kind.
    pub(super) async fn write(&self, op: Op) -> Result<Written, ValueError> {
        self.send(within(&self.path, op)).await
    }

    /// Removes the value of a kind from a map. If the place is the key itself, deletes the key with
    /// all its values.
    pub(super) async fn remove(&self, kind: Kind) -> Result<Written, ValueError> {
        let op = match self.path.split_last() {
            Some((name, maps)) => {
                let name = name.clone();
                within(maps, Op::RemoveField { name, kind })
            }
            None => Op::Delete,
        };
        self.send(op).await
    }

    /// Inserts an element behind the last one of a list.
    pub(super) async fn append(&self, value: Vec<u8>) -> Result<Written, ValueError> {
        let path = self.path.clone();
        let insertion = move |object: &Object| {
            let at = |after: Option<Dot>| {
                within(
                    &path,
                    Op::InsertAfter {
                        after,
                        value: value.clone(),
                    },
                )
            };
            let list = object.target(&at(None)).0.and_then(Sequence::of);
            at(list.and_then(Sequence::last).map(|(id, _)| id))
        };
        // Only a read of a majority finds all elements that a majority has acknowledged.
        let work = match self.options.level >= Level::Quorum {
            true => insertion(&self.object().await?).into(),
            false => {
                WorkFunction::new(move |draft| draft.apply(&insertion(draft.object())).map(drop))
                    .into()
            }
        };
        let change = change_of(&self.key.clone()?, work, self.expires, self.options);
        let written = self.mesh.write_in_session(change).await;
        match written.ok_or(RequestError::<WriteError>::Stopped)? {
            Err(WriteError::Apply(ApplyOp::WrongKind { found, wanted })) => {
                Err(ValueError::WrongKind { found, wanted })
            }
            written => Ok(written.map_err(RequestError::Refused)?),
        }
    }

    /// Removes and returns an element of a set or a list.
    pub(super) async fn take(&self, kind: Kind) -> TakenElement {
        let key = self.key.as_ref().map_err(Clone::clone)?;
        let maps = self.path.iter().map(|name| (name.clone(), Kind::Map));
        let mut path: FieldPath = maps.collect();
        if let Some((_, last)) = path.last_mut() {
            *last = kind;
        }
        let wanted = self.path.is_empty().then_some(kind);
        let take = move |draft: &mut Draft<'_>| match wanted {
            Some(wanted) => match other_kind(draft.object(), wanted) {
                Some(found) => Err(ApplyOp::WrongKind { found, wanted }),
                None => questions::take(&path, draft),
            },
            None => questions::take(&path, draft),
        };
        let (expires, options) = (self.expires, self.options);
        self.mesh.change_until(key, take, expires, options).await
    }

    /// Reads the value and converts it with `show`, or returns `None` if there is no value.
    pub(super) async fn read<S: Stored, T>(
        &self,
        show: impl FnOnce(&S) -> T,
    ) -> Result<Option<T>, ValueError> {
        let object = self.object().await?;
        Ok(self.value(&object, S::KIND)?.and_then(S::of).map(show))
    }

    /// Reads a record with `merged`. For a field of a map, or if that returns `None`, uses `plain`.
    pub(super) async fn read_register<T>(
        &self,
        merged: impl FnOnce(&Object) -> Option<T>,
        plain: impl FnOnce(&MvRegister<Vec<u8>>) -> Option<T>,
    ) -> Result<Option<T>, ValueError> {
        let object = self.object().await?;
        let register = self.value(&object, Kind::Register)?.and_then(Stored::of);
        let record = self.path.is_empty().then_some(&object).and_then(merged);
        Ok(record.or_else(|| plain(register?)))
    }

    pub(super) async fn update_record(&self, update: RecordUpdate) -> Result<(), ValueError> {
        let (key, is_key) = (
            self.key.as_ref().map_err(Clone::clone)?,
            self.path.is_empty(),
        );
        let update = move |draft: &mut Draft<'_>| {
            if is_key {
                update_record(draft, &update)
            } else {
                Err(ApplyOp::NoRecord)
            }
        };
        match self
            .mesh
            .change_until(key, update, self.expires, self.options)
            .await
        {
            Ok(_) => Ok(()),
            Err(ChangeError::Key(error)) => Err(error.into()),
            Err(ChangeError::Refused(error)) => Err(error.into()),
            Err(ChangeError::Unacknowledged { error, .. }) => {
                Err(RequestError::Refused(error).into())
            }
        }
    }

    /// Returns the key, and the names of the map fields that lead to the value.
    pub(super) fn place(&self) -> Result<(Key, Vec<Vec<u8>>), InvalidKey> {
        Ok((self.key.clone()?, self.path.clone()))
    }

    /// Reads everything under the key.
    pub(super) async fn object(&self) -> Result<Object, ValueError> {
        Ok(self.found().await?.object)
    }

    /// The same as [`object`](Self::object), with the quality of the answer.
    pub(super) async fn found(&self) -> Result<Found, ValueError> {
        self.found_since(CausalContext::new()).await
    }

    /// Reads the changes since a version of the key.
    pub(super) async fn found_since(&self, since: CausalContext) -> Result<Found, ValueError> {
        let key = self.key.as_ref().map_err(Clone::clone)?;
        Ok(self.mesh.read(key, since, self.options).await?)
    }

    /// Returns the value of a kind from an object, or `None` if there is none.
    ///
    /// # Errors
    /// [`ValueError::WrongKind`] if the key holds a value of another kind. Fields of a map may have
    /// the same name and different kinds.
    pub(super) fn value<'a>(
        &self,
        object: &'a Object,
        kind: Kind,
    ) -> Result<Option<&'a Value>, ValueError> {
        let wanted = match self.path.is_empty() {
            true => kind,
            false => Kind::Map,
        };
        if let Some(found) = other_kind(object, wanted) {
            return Err(ValueError::WrongKind { found, wanted });
        }
        let Some((name, maps)) = self.path.split_last() else {
            return Ok(object.value(kind));
        };
        let map = maps.iter().try_fold(object.as_map(), |map, name| {
            Some(map?.get(Kind::Map, name).and_then(OrMap::of))
        });
        Ok(map.flatten().and_then(|map| map.get(kind, name)))
    }

    async fn send(&self, op: Op) -> Result<Written, ValueError> {
        let key = self.key.as_ref().map_err(Clone::clone)?;
        let (expires, options) = (self.expires, self.options);
        Ok(self.mesh.write_until(key, op, expires, options).await?)
    }
}

/// Returns the kind of the present value if it differs from the wanted one.
fn other_kind(object: &Object, wanted: Kind) -> Option<Kind> {
    match object.value(wanted) {
        Some(_) => None,
        None => object.shown_values().next().map(Value::kind),
    }
}

/// The element that was removed, if there was one.
pub(super) type TakenElement = Result<Answered<Option<Vec<u8>>>, ChangeError<Option<Vec<u8>>>>;

/// Wraps an operation on a field into one on the map under the key.
fn within(path: &[Vec<u8>], op: Op) -> Op {
    path.iter().rev().fold(op, |op, name| match op.kind() {
        Some(kind) => Op::Field {
            name: name.clone(),
            kind,
            op: Box::new(op),
        },
        None => op,
    })
}

/// The type that holds values of one kind in memory.
pub(super) trait Stored: Sized {
    const KIND: Kind;

    /// Returns the value as this type, or `None` if it is of another kind.
    fn of(value: &Value) -> Option<&Self>;
}

macro_rules! stored {
    ($($kind:ident($of:ty), $get:ident, $what:literal => $tag:literal, $name:literal, $shape:expr;)+) => {
        $(
            impl Stored for $of {
                const KIND: Kind = Kind::$kind;

                fn of(value: &Value) -> Option<&Self> {
                    if let Value::$kind(value) = value {
                        Some(value)
                    } else {
                        None
                    }
                }
            }
        )+
    };
}

meshwork_crdt::kinds!(stored);
