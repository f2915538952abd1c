//! Access to keys of all namespaces, whether replicas merge them or the strong group agrees on
//! them.

pub(crate) mod bundles;
pub(crate) mod names;
pub(crate) mod receipts;
pub(crate) mod resume;
pub(crate) mod topics;
mod unbundling;

use futures::FutureExt;
use meshwork_crdt::{CausalContext, Op};
use meshwork_sync::{
    EntryId, Expires, Found, Key, KeyChange, Level, Prefix, Read, ReadError, StoreFailure, Work,
    WorkFunction, WriteError, Written, is_kept_by_nodes,
};

use self::bundles::EntryReader;
use crate::driver::changes::{Changes, WatchEvent};
use crate::driver::{Command, NodeRequest};
use crate::mesh::{Mesh, Options, RequestError};
use crate::strong::{PlainWatch, StrongOp};

/// A watch of the keys under one prefix.
///
/// Dropping it ends the watch.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::WatchEvent;
///
/// let notes = mesh.namespace("notes")?;
/// let mut watch = notes.watch("2026/").await.ok_or("the node has stopped")?;
/// while let Some(event) = watch.next().await {
///     match event {
///         WatchEvent::Changed(key) => println!("{key} has changed"),
///         _ => println!("some changes were skipped: {:?}", notes.keys().await?),
///     }
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug)]
pub struct Watch(Source);

/// The source of the changes.
#[derive(Debug)]
enum Source {
    Replicas(Changes),
    Group(Box<PlainWatch>),
}

impl Watch {
    /// Waits for the next change.
    ///
    /// Returns `None` when the node has stopped, or when the namespace has become a strong one;
    /// start a new watch in this case.
    ///
    /// Dropping the future loses no change.
    pub async fn next(&mut self) -> Option<WatchEvent> {
        match &mut self.0 {
            Source::Replicas(changes) => changes.next().await,
            Source::Group(watch) => watch.next().await,
        }
    }

    /// Drops the queued events, for a caller that reads the present value next.
    pub(crate) fn skip_queued(&mut self) {
        if let Source::Replicas(changes) = &mut self.0 {
            while let Some(Some(_)) = changes.next().now_or_never() {}
        }
    }
}

impl Mesh {
    /// Applies an operation to a key.
    ///
    /// At the default level [`Level::Any`](meshwork_sync::Level::Any) this works without a network.
    /// [`Written::acknowledged`] is then 0, and the change reaches the replicas as soon as one is
    /// reachable.
    ///
    /// Keys of a [strong](Self::strong) namespace are written by the strong group at every level.
    /// They support only [`Op::Put`] and [`Op::Delete`].
    ///
    /// The write continues if the future is dropped.
    ///
    /// # Errors
    /// [`WriteError`] says whether anything was written.
    pub async fn write(
        &self,
        key: &Key,
        op: Op,
        options: Options,
    ) -> Result<Written, RequestError<WriteError>> {
        self.write_until(key, op, Expires::default(), options).await
    }

    /// The same as [`write`](Self::write), and also sets when the key expires.
    ///
    /// An expired key disappears from reads and listings, and is then deleted on all nodes. The
    /// clocks of the nodes may differ by [`Config::drift_max`](meshwork_sync::Config::drift_max).
    ///
    /// # Errors
    /// [`WriteError`] says whether anything was written.
    pub async fn write_until(
        &self,
        key: &Key,
        mut op: Op,
        expires: Expires,
        options: Options,
    ) -> Result<Written, RequestError<WriteError>> {
        // The value may be a file, for example from a backup.
        let references = self.renew_references(key, [&mut op]);
        let held = self.refer_at_quorum(key, &references, options).await?;
        let as_strong = StrongOp::of(key, &op);
        let is_plain_put = matches!(op, Op::Put(_)) && references.is_empty();
        let work = match references.is_empty() {
            true => op.into(),
            // After a crash, this node removes the references of files that it does not have. A
            // function is sent to the replicas only once it is durable here, unlike a put.
            false => WorkFunction::new(move |draft| draft.apply(&op).map(drop)).into(),
        };
        let write = change_of(key, work, expires, options);
        let written = self.write_in_session(write).await;
        held.settle_after(written.as_ref());
        match written.ok_or(RequestError::Stopped)? {
            Err(WriteError::Strong { namespace }) => match (as_strong, expires) {
                (_, Expires::After(_)) if expires != Expires::KEEP => {
                    Err(WriteError::Lasting { namespace }.into())
                }
                (Some(op), _) => self.write_strong(op, options.timeout).await,
                (None, _) => Err(WriteError::Strong { namespace }.into()),
            },
            Ok(first) if first.has_conflict && is_plain_put && options.level == Level::Auto => {
                Ok(Box::pin(self.repeat_put(key, first, expires, options)).await)
            }
            written => Ok(written?),
        }
    }

    /// Writes the value of a put again, so that it replaces the values that other servers had
    /// acknowledged before. A function reads these from a quorum first.
    async fn repeat_put(
        &self,
        key: &Key,
        first: Written,
        expires: Expires,
        options: Options,
    ) -> Written {
        let dot = first.dot;
        let put_again = WorkFunction::new(move |draft| {
            let Some(register) = draft.object().as_register() else {
                return Ok(());
            };

            // A later write may have replaced the value, which then must not return.
            let own = register.siblings().find(|(it, ..)| *it == dot);
            let Some((.., value)) = own.filter(|_| register.siblings().count() > 1) else {
                return Ok(());
            };

            let put = Op::Put(value.clone());
            draft.apply(&put).map(drop)
        });

        // The first put has taken effect, so the caller must not get a refusal of the second one.
        let change = change_of(key, put_again.into(), expires, options);
        match self.write_in_session(change).await {
            Some(Ok(second)) if !second.is_nothing() => second,
            Some(_) | None => first,
        }
    }

    /// Writes a key in the session of this handle. The node first fetches the changes that the
    /// session has seen and it lacks. Returns `None` if the node has stopped.
    pub(crate) async fn write_in_session(
        &self,
        write: KeyChange,
    ) -> Option<Result<Written, WriteError>> {
        let options = Options {
            level: write.level,
            timeout: write.timeout,
        };
        let mut late = None;
        if let Some(id) = EntryId::of_key(&write.key) {
            match Box::pin(self.unbundle_entry(&write.key, id, options)).await {
                Ok(()) => {}
                Err(RequestError::Refused(error @ WriteError::Timeout { .. })) => {
                    late = Some(error)
                }
                Err(RequestError::Refused(WriteError::Store(StoreFailure::Full)))
                    if matches!(write.work, Work::Operation(Op::Delete)) =>
                {
                    let dropped = Box::pin(self.drop_entry(&write.key, id, options)).await?;
                    // The disk may have had room for the copy.
                    drop(Box::pin(self.write_stored(write)).await);
                    return Some(dropped);
                }
                Err(RequestError::Refused(error)) => return Some(Err(error)),
                Err(RequestError::Stopped | RequestError::Group(_)) => return None,
            }
        }
        let written = self.write_stored(write).await?;
        Some(written.and_then(|it| late.map_or(Ok(it), Err)))
    }

    /// The same for a key that is in no bundle.
    pub(crate) async fn write_stored(
        &self,
        write: KeyChange,
    ) -> Option<Result<Written, WriteError>> {
        if is_kept_by_nodes(write.key.namespace()) {
            let namespace = write.key.namespace().to_owned();
            return Some(Err(WriteError::Reserved { namespace }));
        }
        let (session, key) = (self.session.as_ref(), write.key.clone());
        let seen = session.map(|session| session.brought_of(&key));
        let result = self
            .change_in_time(write, &seen.unwrap_or_default())
            .await?;
        if let Some((session, written)) = session.zip(result.as_ref().ok()) {
            session.note(&key, &CausalContext::from_dots([written.dot]));
        }
        Some(result)
    }

    /// Writes an ordinary key that is reserved for Meshwork itself. Applications cannot do this.
    #[doc(hidden)]
    pub async fn write_own(
        &self,
        key: &Key,
        op: Op,
        expires: Expires,
        options: Options,
    ) -> Result<Written, RequestError<WriteError>> {
        let change = change_of(key, op.into(), expires, options);
        let written = self.change_in_time(change, &CausalContext::new()).await;
        Ok(written.ok_or(RequestError::Stopped)??)
    }

    /// Reads an ordinary key that is reserved for Meshwork itself. Such a key is written only once,
    /// so any copy suffices if no quorum is reachable.
    pub(crate) async fn read_own(
        &self,
        key: &Key,
    ) -> Result<Option<Vec<u8>>, RequestError<ReadError>> {
        let mesh = self.without_session();
        let read = |level| mesh.read(key, CausalContext::new(), Options::level(level));
        match read(Level::Quorum).await {
            Ok(found) => Ok(value_of(&found)),
            Err(error) => {
                let here = read(Level::Any).await.ok();
                here.and_then(|found| value_of(&found))
                    .map(Some)
                    .ok_or(error)
            }
        }
    }

    /// Reads the state of a key, without the part that the caller already has.
    ///
    /// Pass an empty `since` to read everything, or the version of an earlier state to get only the
    /// changes after it.
    ///
    /// At the default level [`Level::Any`](meshwork_sync::Level::Any) this works without a network
    /// if this node has the key. [`Found::stale`] then says that the state may be old. If the node
    /// does not have the key, the read fails with [`ReadError::NotHere`].
    ///
    /// Keys of a [strong](Self::strong) namespace are read from the strong group at every level,
    /// and look like registers.
    ///
    /// # Errors
    /// [`ReadError`] if the key cannot be read at this level in time.
    pub async fn read(
        &self,
        key: &Key,
        since: CausalContext,
        options: Options,
    ) -> Result<Found, RequestError<ReadError>> {
        self.read_up_to(key, since, options, usize::MAX).await
    }

    /// The same as [`read`](Self::read), but returns [`ReadError::TooLong`] without copying the
    /// value if this node has more than `bytes_max` bytes under the key.
    #[doc(hidden)]
    pub async fn read_up_to(
        &self,
        key: &Key,
        since: CausalContext,
        options: Options,
        bytes_max: usize,
    ) -> Result<Found, RequestError<ReadError>> {
        if EntryId::of_key(key).is_some() {
            let reader = EntryReader::new(self, options);
            return Box::pin(reader.read_since(key, since, bytes_max)).await;
        }
        self.read_stored(key, since, options, bytes_max).await
    }

    /// Reads a key without looking into bundles.
    pub(crate) async fn read_stored(
        &self,
        key: &Key,
        since: CausalContext,
        options: Options,
        bytes_max: usize,
    ) -> Result<Found, RequestError<ReadError>> {
        let Options { level, timeout } = options;
        let session = self.session.as_ref();
        let seen = session.map(|session| session.version_of(key));
        let mut version = since.clone();
        let read = Read {
            key: key.clone(),
            since,
            level,
            timeout,
        };
        let read = |timeout, answer| NodeRequest::Read {
            read: Read {
                timeout,
                ..read.clone()
            },
            seen: seen.clone().unwrap_or_default(),
            bytes_max,
            answer,
        };
        let found = self.ask_patiently(timeout, read).await;
        match found.ok_or(RequestError::Stopped)? {
            Err(ReadError::Strong { .. }) => self.read_strong(key, timeout).await,
            found => {
                let found = found?;
                if let Some(session) = session {
                    version.join(found.object.version());
                    session.note(key, &version);
                }
                Ok(found)
            }
        }
    }

    /// Reports changes of keys under a prefix from now on, on whichever node they are made.
    ///
    /// Returns `None` if the node has stopped. Without a network, only changes on this node are
    /// reported. To continue a watch after an interruption, use [`watch_from`](Self::watch_from).
    // If the prefix is text, the compiler shows this line.
    pub async fn watch(&self, prefix: Prefix /* text: `Namespace::watch` */) -> Option<Watch> {
        if self.policy(&prefix.namespace).await?.is_strong() {
            let watch = PlainWatch::begin(self.clone(), prefix).await;
            return Some(Watch(Source::Group(Box::new(watch))));
        }
        let changes = self.ask(|answer| Command::Watch { prefix, answer }).await?;
        Some(Watch(Source::Replicas(changes)))
    }
}

fn value_of(found: &Found) -> Option<Vec<u8>> {
    found.object.as_register()?.latest().cloned()
}

pub(crate) fn change_of(key: &Key, work: Work, expires: Expires, options: Options) -> KeyChange {
    KeyChange {
        key: key.clone(),
        work,
        expires,
        level: options.level,
        timeout: options.timeout,
    }
}
