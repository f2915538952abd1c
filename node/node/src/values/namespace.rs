//! Namespaces: named collections of keys.

use meshwork_crdt::{ApplyOp, Draft, Op};
use meshwork_sync::{Expires, Found, InvalidKey, Key, Prefix, ReadError, Written};
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::change::{Answered, ChangeError};
use super::entry::{ValueEntry, ValueError};
use crate::driver::listeners::Listening;
use crate::keys::Watch;
use crate::keys::names::Names;
use crate::mesh::{Mesh, Options, RequestError};

/// A named collection of keys, with the options for requests about them.
///
/// [`put`](Self::put) and [`get`](Self::get) store any type that `serde` supports. Values that
/// several nodes change at the same time have views of their own, such as
/// [`counter`](Self::counter), [`set`](Self::set) and [`document`](Self::document). A key holds a
/// value of one kind.
///
/// By default, requests work without a network. A write is stored on this node and reaches the
/// replicas later. A read returns the state on this node, or [`ReadError::NotHere`] if the node
/// does not have the key. [`with`](Self::with) sets another consistency level or timeout.
///
/// The methods of a namespace take names as text. Those of [`Mesh`] take a [`Key`], which
/// [`key`](Self::key) returns.
///
/// ```no_run
/// # use meshwork_node as meshwork;
/// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
/// use meshwork::{Level, Options};
///
/// let orders = mesh.namespace("orders")?;
/// orders.put("2026-117", &["tea", "cups"]).await?;
/// orders.counter("open").add(1).await?;
/// for name in orders.keys().await? {
///     println!("{name}");
/// }
/// // This read waits for a majority of the replicas.
/// let current = orders.with(Options::level(Level::Quorum));
/// let items: Option<Vec<String>> = current.get("2026-117").await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Namespace {
    mesh: Mesh,
    name: String,
    options: Options,
    expires: Expires,
}

impl Mesh {
    /// Returns a namespace by its name: 1 to 64 letters, digits, `-`, `_` or `.`.
    ///
    /// This sends no request. A namespace exists as soon as it contains a key.
    ///
    /// # Errors
    /// [`InvalidKey`] if the name breaks these rules.
    pub fn namespace(&self, name: &str) -> Result<Namespace, InvalidKey> {
        Namespace::new(self.clone(), name)
    }
}

impl Namespace {
    pub(crate) fn new(mesh: Mesh, name: &str) -> Result<Self, InvalidKey> {
        Key::new(name, b"-")?;
        Ok(Self {
            mesh,
            name: name.to_owned(),
            options: Options::default(),
            expires: Expires::default(),
        })
    }

    /// Returns the same namespace with another consistency level and timeout.
    #[must_use]
    pub fn with(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    /// Returns the same namespace with another expiry: each key expires this long after its last
    /// write through it, or never.
    ///
    /// This overrides the lifetime in the settings of the namespace. See [`Mesh::write_until`].
    ///
    /// # Examples
    /// ```
    /// # use meshwork_node as meshwork;
    /// use std::time::Duration;
    ///
    /// use meshwork::{Expires, Lifetime};
    /// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
    /// # let folder = tempfile::tempdir()?;
    /// # meshwork::setup::found(folder.path(), "home", &meshwork::setup::SetupOptions::default())?;
    /// # let mesh = meshwork::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
    /// let hour = Lifetime::new(Duration::from_secs(3_600))?;
    /// let sessions = mesh.namespace("sessions")?.expiring(Expires::After(hour));
    /// sessions.register("ab12").put("ann").await?;
    /// # mesh.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub const fn expiring(mut self, expires: Expires) -> Self {
        self.expires = expires;
        self
    }

    /// Writes a value as JSON: anything that `serde` can serialize, such as a number, a text or a
    /// type of the application.
    ///
    /// The key becomes a register with up to 16 MiB, and [`get`](Self::get) reads it. This method
    /// is short for [`Register::put_json`](crate::Register::put_json). Values of other kinds have
    /// views, such as [`counter`](Self::counter) and [`set`](Self::set).
    ///
    /// # Examples
    /// ```
    /// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
    /// # let folder = tempfile::tempdir()?;
    /// # let mesh = meshwork_node::Mesh::builder(folder.path()).or_found("home").listen_on("127.0.0.1:0").start().await?;
    /// let sensors = mesh.namespace("sensors")?;
    /// sensors.put("temperature", 21.5).await?;
    /// let temperature: Option<f64> = sensors.get("temperature").await?;
    /// assert_eq!(temperature, Some(21.5));
    /// assert_eq!(sensors.keys().await?, ["temperature"]);
    /// sensors.delete("temperature").await?;
    /// # mesh.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    ///
    /// # Errors
    /// [`ValueError`] if the value cannot be written.
    pub async fn put(&self, name: &str, value: impl Serialize) -> Result<Written, ValueError> {
        let json = serde_json::to_vec(&value).map_err(ValueError::json)?;
        drop(value);
        self.register(name).put(json).await
    }

    /// Reads the value that [`put`](Self::put) wrote last, or `None` if the key does not exist.
    ///
    /// # Errors
    /// [`ValueError`], with [`ValueError::Json`] if the value is not of this type.
    pub async fn get<T: DeserializeOwned>(&self, name: &str) -> Result<Option<T>, ValueError> {
        self.register(name).get_json().await
    }

    /// Returns the key with this name, for the methods of [`Mesh`].
    ///
    /// # Errors
    /// [`InvalidKey`] if the name is empty or too long.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let jobs = mesh.namespace("jobs")?;
    /// let guard = mesh.lock(&jobs.key("nightly")?).acquire().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn key(&self, name: &str) -> Result<Key, InvalidKey> {
        Key::new(&self.name, name.as_bytes())
    }

    /// Reads everything under a key, of whichever kind it is.
    ///
    /// This is [`Mesh::read`] with the name as text. The answer also says whether the state may be
    /// old.
    ///
    /// # Errors
    /// [`ValueError`] if the key cannot be read.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let found = mesh.namespace("notes")?.read("today").await?;
    /// println!("{:?}, stale: {}", found.object.kinds().collect::<Vec<_>>(), found.stale);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn read(&self, name: &str) -> Result<Found, ValueError> {
        self.entry(name).found().await
    }

    /// Applies an operation to a key.
    ///
    /// This is [`Mesh::write`] with the name as text. The methods of the views, such as
    /// [`Counter::add`](crate::Counter::add), are short for it.
    ///
    /// # Errors
    /// [`ValueError`] if the write is refused, or not acknowledged in time.
    ///
    /// # Examples
    /// ```no_run
    /// # use meshwork_node as meshwork;
    /// # async fn example(mesh: meshwork::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// use meshwork::Op;
    ///
    /// mesh.namespace("stats")?.write("visits", Op::Add(3)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn write(&self, name: &str, op: Op) -> Result<Written, ValueError> {
        self.entry(name).write(op).await
    }

    /// Sends a message to all present subscribers of a topic, with text or bytes.
    ///
    /// This is [`Mesh::publish`] with the topic as text.
    ///
    /// # Errors
    /// [`ValueError`] if the message is refused. No subscriber has received it then.
    ///
    /// # Examples
    /// ```no_run
    /// # async fn example(mesh: meshwork_node::Mesh) -> Result<(), Box<dyn std::error::Error>> {
    /// let room = mesh.namespace("room")?;
    /// let mut cursors = room.subscribe("cursor/").await.ok_or("the node has stopped")?;
    /// room.publish("cursor/ann", "12:40").await?;
    /// println!("{:?}", cursors.next().await);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn publish(&self, topic: &str, message: impl AsRef<[u8]>) -> Result<(), ValueError> {
        let topic = self.key(topic)?;
        Ok(self.mesh.publish(&topic, message.as_ref()).await?)
    }

    /// Receives the messages of all topics with the prefix `begin`, from now on.
    ///
    /// Returns `None` if the node has stopped. This is [`Mesh::subscribe`] with the prefix as text.
    pub async fn subscribe(&self, begin: &str) -> Option<Listening> {
        self.mesh.subscribe(self.prefix(begin)).await
    }

    /// Deletes a key with its values of all kinds.
    ///
    /// # Errors
    /// [`ValueError`] if the key cannot be deleted.
    pub async fn delete(&self, name: &str) -> Result<Written, ValueError> {
        self.entry(name).write(Op::Delete).await
    }

    /// Returns the names of all keys, in order.
    ///
    /// For a large namespace, [`names`](Self::names) returns them page by page. It also reports
    /// whether keys may be missing because none of their replicas is reachable. Bytes in a name
    /// that are not valid UTF-8 appear as `\u{FFFD}`.
    ///
    /// # Errors
    /// [`ReadError`] if too few replicas are reachable for the consistency level.
    pub async fn keys(&self) -> Result<Vec<String>, RequestError<ReadError>> {
        let (mut names, mut keys) = (self.names(""), Vec::new());
        while let Some(key) = names.next().await? {
            keys.push(String::from_utf8_lossy(key.name()).into_owned());
        }
        Ok(keys)
    }

    /// Reports changes of all keys with the prefix `begin`, from now on.
    ///
    /// Returns `None` if the node has stopped.
    ///
    /// This is [`Mesh::watch`] with the prefix as text. To follow the value of a single key, use
    /// the `watch` of its view, such as [`Counter::watch`](crate::Counter::watch).
    ///
    /// # Examples
    /// ```
    /// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
    /// # let folder = tempfile::tempdir()?;
    /// # let mesh = meshwork_node::Mesh::builder(folder.path()).or_found("home").listen_on("127.0.0.1:0").start().await?;
    /// let notes = mesh.namespace("notes")?;
    /// let mut changes = notes.watch("2026/").await.ok_or("the node has stopped")?;
    /// notes.put("2026/tea", "green").await?;
    /// println!("{:?}", changes.next().await);
    /// # mesh.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub async fn watch(&self, begin: &str) -> Option<Watch> {
        self.mesh.watch(self.prefix(begin)).await
    }

    /// Lists the keys with the prefix `begin`, in order; an empty prefix stands for all keys.
    ///
    /// No request is sent before the first call of [`Names::next`].
    ///
    /// # Examples
    /// ```
    /// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
    /// # let folder = tempfile::tempdir()?;
    /// # meshwork_node::setup::found(folder.path(), "home", &meshwork_node::setup::SetupOptions::default())?;
    /// # let mesh = meshwork_node::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
    /// let notes = mesh.namespace("notes")?;
    /// notes.register("2026/tea").put("green").await?;
    /// let mut names = notes.names("2026/");
    /// while let Some(key) = names.next().await? {
    ///     assert_eq!(key.to_string(), "notes/2026/tea");
    /// }
    /// # mesh.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    #[must_use]
    pub fn names(&self, begin: &str) -> Names {
        Names::new(self.mesh.clone(), &self.name, begin, self.options)
    }

    /// Changes a key by a function that reads the present value and may apply several operations.
    ///
    /// The operations become one write. [`Mesh::change`] explains the rules for the function.
    ///
    /// # Errors
    /// [`ChangeError`].
    ///
    /// # Examples
    /// ```
    /// # use meshwork_node as meshwork;
    /// use meshwork::Op;
    /// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
    /// # let folder = tempfile::tempdir()?;
    /// # meshwork::setup::found(folder.path(), "home", &meshwork::setup::SetupOptions::default())?;
    /// # let mesh = meshwork::Mesh::builder(folder.path()).listen("127.0.0.1:0".parse()?).start().await?;
    /// let tags = mesh.namespace("tags")?;
    /// tags.set("trip").add("sea").await?;
    /// let added = tags.change("trip", |trip| {
    ///     let mut new = 0;
    ///     for tag in ["sea", "hills", "wind"] {
    ///         let is_there = trip.object().as_set().is_some_and(|set| set.contains(tag.as_bytes()));
    ///         new += usize::from(!is_there);
    ///         trip.apply(&Op::Insert(tag.into()))?;
    ///     }
    ///     Ok(new)
    /// });
    /// assert_eq!(added.await?.answer, 2);
    /// # mesh.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # }).unwrap();
    /// ```
    pub async fn change<T: Send + 'static>(
        &self,
        name: &str,
        function: impl Fn(&mut Draft<'_>) -> Result<T, ApplyOp> + Send + Sync + 'static,
    ) -> Result<Answered<T>, ChangeError<T>> {
        let key = self.key(name)?;
        let (expires, options) = (self.expires, self.options);
        self.mesh
            .change_until(&key, function, expires, options)
            .await
    }

    pub(crate) fn entry(&self, name: &str) -> ValueEntry {
        ValueEntry::new(
            self.mesh.clone(),
            self.key(name),
            self.expires,
            self.options,
        )
    }

    fn prefix(&self, begin: &str) -> Prefix {
        Prefix {
            namespace: self.name.clone(),
            name: begin.into(),
        }
    }
}
