//! The handle of a stream, and the names of its keys.

use meshwork_sync::{EntryId, Expires, InvalidKey, Key, Prefix};

use crate::mesh::{Mesh, Options};

/// A stream of entries that are written once and never changed.
///
/// Any node appends at any time, without a network too. All nodes order the entries alike, by the
/// hybrid clocks of their writers. An entry from a node that was offline therefore takes its place
/// before later ones. In a [strong](Mesh::strong) namespace no entry is late, and each append needs
/// a majority of the voters.
///
/// ```
/// # use meshwork_node as meshwork;
/// # tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap().block_on(async {
/// # let folder = tempfile::tempdir()?;
/// # let mesh = meshwork::Mesh::builder(folder.path()).or_found("home").listen_on("127.0.0.1:0").start().await?;
/// use meshwork::LogCursor;
///
/// let payments = mesh.log("orders/7")?;
/// payments.append(12).await?;
/// payments.append(30).await?;
/// let page = payments.read(LogCursor::default()).await?;
/// assert_eq!(page.entries[1].value::<u64>()?, 30);
///
/// let add = |sum: &mut u64, entry: &meshwork::LogEntry| *sum += entry.value().unwrap_or(0_u64);
/// let mut paid = payments.project("paid", 0, add).await?;
/// assert_eq!(*paid.catch_up().await?, 42);
/// # mesh.stop().await;
/// # Ok::<(), Box<dyn std::error::Error>>(())
/// # }).unwrap();
/// ```
#[derive(Clone, Debug)]
pub struct EventLog {
    pub(super) mesh: Mesh,
    /// The beginning of the keys of all entries.
    pub(super) keys: Prefix,
    pub(super) options: Options,
    pub(super) expires: Expires,
}

impl Mesh {
    /// Returns a stream by its name, such as `"orders/7"`. This sends no request.
    ///
    /// # Errors
    /// [`InvalidKey`] if the text is not a namespace and a name, joined by `/`, or if the name
    /// leaves no room for the id of an entry.
    pub fn log(&self, stream: &str) -> Result<EventLog, InvalidKey> {
        EventLog::new(self.clone(), &Key::parse(stream)?)
    }
}

impl EventLog {
    #[doc(hidden)]
    pub fn new(mesh: Mesh, stream: &Key) -> Result<Self, InvalidKey> {
        let log = Self {
            mesh,
            keys: EntryId::prefix_of(stream),
            options: Options::default(),
            expires: Expires::default(),
        };
        log.key("0".repeat(EntryId::BYTES))?;
        Ok(log)
    }

    /// Returns the same stream with another consistency level and timeout.
    #[must_use]
    pub const fn with(mut self, options: Options) -> Self {
        self.options = options;
        self
    }

    /// Returns the same stream with another lifetime for the entries that it appends.
    #[must_use]
    pub const fn expiring(mut self, expires: Expires) -> Self {
        self.expires = expires;
        self
    }

    /// Returns the key of an entry, or of another record of the stream.
    pub(super) fn key(&self, end: impl ToString) -> Result<Key, InvalidKey> {
        let name = [&self.keys.name, end.to_string().as_bytes()].concat();
        Key::new(&self.keys.namespace, &name)
    }

    /// Returns the id in the name of a key, or `None` if the key is no entry of this stream.
    pub(super) fn id_in(&self, name: &[u8]) -> Option<EntryId> {
        let id = name.strip_prefix(self.keys.name.as_slice())?;
        std::str::from_utf8(id).ok()?.parse().ok()
    }

    pub(super) async fn is_strong(&self) -> Option<bool> {
        Some(self.mesh.policy(&self.keys.namespace).await?.is_strong())
    }
}
