//! The options of a leaf, and the opening of its folder.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::{Arc, Condvar, Mutex};
use std::{fs, io, thread};

use meshwork_cipher::Cipher;
use meshwork_crdt::Merges;
use meshwork_leaf_core::{
    Denial, Labels, LeafCore, LeafId, NAME_LABEL, Readings, Record, Replica, ReplicaSetup,
    WhenFull, bind, needs_name, printable,
};

use crate::channel::{identify, random};
use crate::connection::Connector;
use crate::device::Device;
use crate::error::LeafError;
use crate::leaf::Leaf;
use crate::parts::PartsFile;
use crate::platform::{serial_numbers, uptime};
use crate::proxy::Proxy;
use crate::segments::SegmentFiles;
use crate::state::{Contact, Shared, State};
use crate::store::{DAMAGED, Header, LOG, Store};
use crate::terms::{KnownTerms, TermsFile};
use crate::ticket::LeafTicket;
use crate::uploads::{Spool, UploadQueue};

/// The options of a [`Leaf`].
///
/// ```no_run
/// # let ticket = "";
/// let leaf = meshwork_leaf::Leaf::options().device("door-17").open_or_join("data", ticket)?;
/// # Ok::<(), meshwork_leaf::LeafError>(())
/// ```
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
#[must_use]
pub struct LeafOptions {
    device: Option<String>,
    addresses: Vec<String>,
    proxy: Option<String>,
    queue_bytes: Option<usize>,
    readings: Option<(u64, WhenFull)>,
    uploads: Option<u64>,
    merges: Merges,
    cipher: Option<Cipher>,
}

impl LeafOptions {
    /// The default budget for waiting readings, which holds two months of a small one each second.
    pub const READINGS_BYTES: u64 = 512 << 20;
    /// The default budget for waiting uploads.
    pub const UPLOADS_BYTES: u64 = 1 << 30;

    /// Returns the default options.
    pub fn new() -> Self {
        Self::default()
    }

    /// Sets a lasting name for this device, such as its serial number. `meshwork leaves` shows it,
    /// and it replaces `{name}` in the rights of the ticket.
    ///
    /// A store that is opened with another name is a clone, and becomes a new leaf. Without a name,
    /// the serial number of the hardware decides this.
    pub fn device(mut self, name: impl Into<String>) -> Self {
        self.device = Some(name.into());
        self
    }

    /// Adds an address to use instead of those that the ticket and the members name.
    ///
    /// It is `host:port`, or a URL such as `wss://example.com/meshwork`.
    pub fn address(mut self, address: impl ToString) -> Self {
        self.addresses.push(address.to_string());
        self
    }

    /// Sets an HTTP proxy for all connections. By default, `HTTPS_PROXY`, `ALL_PROXY` and
    /// `NO_PROXY` apply.
    pub fn proxy(mut self, url: impl Into<String>) -> Self {
        self.proxy = Some(url.into());
        self
    }

    /// Limits the memory for waiting and refused changes. The default is 16 MiB, which holds 30,000
    /// small changes.
    pub const fn queue_bytes(mut self, bytes: usize) -> Self {
        self.queue_bytes = Some(bytes);
        self
    }

    /// Limits the disk space for waiting readings, and chooses the action at this limit. The default
    /// is [`READINGS_BYTES`](Self::READINGS_BYTES) with [`WhenFull::Refuse`].
    pub const fn readings(mut self, bytes: u64, when_full: WhenFull) -> Self {
        self.readings = Some((bytes, when_full));
        self
    }

    /// Limits the sum of the lengths of waiting [uploads](Leaf::upload). Beyond it, further uploads
    /// fail with [`LeafError::UploadsFull`]. The default is [`UPLOADS_BYTES`](Self::UPLOADS_BYTES).
    pub const fn uploads(mut self, bytes: u64) -> Self {
        self.uploads = Some(bytes);
        self
    }

    /// Encrypts the files of the leaf, including the names of its keys, with 32 random bytes.
    ///
    /// Existing plain files are rewritten. From then on, the leaf opens only with this key.
    pub fn encryption_key(mut self, key: [u8; 32]) -> Self {
        self.cipher = Some(Cipher::new(&key));
        self
    }

    /// Sets the merge functions of the application's own kinds.
    pub fn merges(mut self, merges: Merges) -> Self {
        self.merges = merges;
        self
    }

    /// Does the same as [`Leaf::open_or_join`].
    ///
    /// # Errors
    /// Also [`LeafError::Proxy`].
    pub fn open_or_join(
        self,
        folder: impl AsRef<Path>,
        ticket: impl AsRef<str>,
    ) -> Result<Leaf, LeafError> {
        self.start(folder.as_ref(), Some(ticket.as_ref().parse()?))
    }

    /// Does the same as [`Leaf::open`].
    ///
    /// # Errors
    /// Also [`LeafError::Proxy`].
    pub fn open(self, folder: impl AsRef<Path>) -> Result<Leaf, LeafError> {
        self.start(folder.as_ref(), None)
    }

    fn start(self, folder: &Path, ticket: Option<LeafTicket>) -> Result<Leaf, LeafError> {
        let failed = |error| LeafError::Io(folder.into(), error);
        let proxy = self
            .proxy
            .as_deref()
            .map(|url| Proxy::parse(url).ok_or(LeafError::Proxy))
            .transpose()?;
        let state = self.load(folder, ticket)?;
        // The span has the highest level, so that it also surrounds warnings under a strict filter.
        let span = tracing::error_span!("leaf", id = %state.core.replica.identity().id);
        span.in_scope(|| report_damage(&state));

        let parts = PartsFile::load(&state.folder()?, self.cipher.clone());
        let poll = mio::Poll::new().map_err(failed)?;
        let waker = mio::Waker::new(poll.registry(), mio::Token(0)).map_err(failed)?;
        let shared = Arc::new(Shared {
            state: state.into(),
            changed: Condvar::new(),
            waker,
            downloading: Mutex::new(parts),
            spooling: Mutex::new(()),
            transacting: Default::default(),
        });
        let connector = Connector {
            shared: Arc::clone(&shared),
            name: self.device.unwrap_or_default(),
            addresses: self.addresses,
            proxy,
        };
        thread::Builder::new()
            .name("meshwork-leaf".into())
            .spawn(move || span.in_scope(|| connector.run(poll)))
            .map_err(failed)?;
        Ok(Leaf::new(shared))
    }

    fn load(&self, folder: &Path, mut ticket: Option<LeafTicket>) -> Result<State, LeafError> {
        let failed = |error| LeafError::Io(folder.into(), error);
        let setup = ReplicaSetup {
            run: random().map_err(failed)?,
            merges: self.merges.clone(),
            queue_bytes_max: self.queue_bytes.unwrap_or(16 << 20),
            identify,
        };
        let (mut store, mut replica) = (
            Store::lock(folder, self.cipher.clone())?,
            Replica::open(setup, []),
        );
        let stored = store.load(&mut replica)?;
        let mut terms = TermsFile::load(&store.folder, self.cipher.clone()).map_err(failed)?;
        let gateways = ticket.as_mut().map(|it| std::mem::take(&mut it.gateways));
        let mut header = stored.clone().unwrap_or_default();
        header.ticket = match (ticket, &stored) {
            (None, None) if store.is_damaged => {
                return Err(LeafError::Unreadable(folder.join(LOG)));
            }
            (None, None) => return Err(LeafError::NotJoined(folder.into())),
            (Some(new), Some(old)) if new.mesh != old.ticket.mesh => {
                return Err(LeafError::OtherMesh(folder.into()));
            }
            (ticket, _) => ticket.unwrap_or(header.ticket),
        };
        let is_new_ticket = stored.as_ref().is_none_or(|it| it.ticket != header.ticket);
        if let Some(gateways) =
            gateways.filter(|_| is_new_ticket || terms.known == KnownTerms::default())
        {
            terms.known.gateways = gateways;
        }
        if is_new_ticket {
            // The mesh may have been restored to a time before a limit.
            (terms.known.revocations.closed, terms.known.told) = Default::default();
        }
        let is_new = self.is_clone(&mut header, &store.folder).map_err(failed)? || stored.is_none();
        let is_named = needs_name(&header.ticket.grants);
        let is_unserved = stored.is_none() || is_new_ticket && replica.addresses().is_empty();
        if is_unserved || is_new && is_named {
            terms.known.labels = self.first_labels(&header.ticket)?;
            replica.record(Record::Grants(bind(
                &header.ticket.grants,
                &terms.known.labels,
            )));
        }
        if is_new {
            replica.become_leaf(random().map_err(failed)?);
        }
        if stored.as_ref() != Some(&header) {
            store.outdate();
        }
        // On a full disk, the members send the terms again.
        drop(terms.save());
        let device = self.open_device(&store.folder, terms, replica.identity().id);
        let mut state = State {
            core: LeafCore::new(replica),
            device: device.map_err(failed)?,
            header,
            store: Some(store),
            opened: uptime(),
            contact: Contact::default(),
            watches: BTreeMap::new(),
        };
        state.save().map(|()| state)
    }

    fn open_device(&self, folder: &Path, terms: TermsFile, id: LeafId) -> io::Result<Device> {
        let budget = self
            .readings
            .unwrap_or((Self::READINGS_BYTES, WhenFull::Refuse));
        let files = SegmentFiles::open(folder, self.cipher.clone(), budget.0)?;
        let readings = Readings::open(files, random()?, budget)?;

        let spool = Spool::new(folder, self.cipher.clone());
        let uploads = UploadQueue::open(spool, self.uploads.unwrap_or(Self::UPLOADS_BYTES), id)?;
        Ok(Device::new(readings, uploads, terms))
    }

    /// Returns the labels of a leaf before its first contact.
    fn first_labels(&self, ticket: &LeafTicket) -> Result<Labels, LeafError> {
        let name = printable(self.device.as_deref().unwrap_or_default());
        match needs_name(&ticket.grants) {
            false => Ok(Labels::new()),
            true if name.is_empty() => Err(LeafError::Denied(Denial::NoName)),
            true => Ok(Labels::from([(NAME_LABEL.into(), name)])),
        }
    }

    /// Records this device and folder, and returns whether the store was copied from others.
    fn is_clone(&self, header: &mut Header, folder: &Path) -> io::Result<bool> {
        let numbers = self
            .device
            .clone()
            .map_or_else(serial_numbers, |it| vec![(String::new(), it)]);
        let mut is_clone = false;
        for (source, number) in numbers {
            is_clone |= header
                .serial_numbers
                .insert(source, number.clone())
                .is_some_and(|it| it != number);
        }
        let before = std::mem::replace(&mut header.folder, folder.to_string_lossy().into());
        if !before.is_empty() && before != header.folder && Path::new(&before).join(LOG).exists() {
            // Both paths may lead to the same folder.
            fs::write(folder.join("leaf.probe"), [])?;
            is_clone |= !Path::new(&before).join("leaf.probe").exists();
            fs::remove_file(folder.join("leaf.probe"))?;
        }
        Ok(is_clone)
    }
}

fn report_damage(state: &State) {
    let store = state.store.as_ref().filter(|it| it.is_damaged);
    let log = store.map(|it| it.folder.join(DAMAGED));

    for copy in log.iter().chain(&state.device.uploads.damaged) {
        let copy = copy.display();
        tracing::warn!(%copy, "the store was damaged, and the leaf continues with its intact parts");
    }
}
