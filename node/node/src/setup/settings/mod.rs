//! The settings in a data folder, which a user may edit: `settings.toml`.
//!
//! The recipe "Add a setting" in `docs/recipes.md` lists all places that a new setting needs.

pub(crate) mod backup;
mod role;
pub(crate) mod sagas;

use std::io;
use std::net::SocketAddr;
use std::num::NonZeroU32;
use std::path::{Path, PathBuf};

use meshwork_base::address::Address;
use meshwork_base::byte_size::ByteSize;
use meshwork_base::text::{DecodeText, decode_text};
use meshwork_membership::MemberRole;
use meshwork_store::{EngineKind, explained, write_atomically};
use meshwork_sync::MemberTier;
use role::MemberDuties;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

use self::backup::BackupSettings;
use self::sagas::SagaSettings;

/// The settings of a file: the fields of [`Settings`], the further switches, and the backup.
type AllSettings = (Settings, (MemberDuties, SagaSettings), BackupSettings);

/// The settings of a node.
///
/// An unknown name in the file is an error, so that typing errors are noticed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Settings {
    /// The readable name of the node, 1 to 64 bytes.
    pub name: String,
    /// The zone: a place whose machines can fail together, such as a house or a rack. Replicas of a
    /// key are spread over zones first.
    pub zone: String,
    /// The node's share of the data relative to other nodes: 1 to 1,024, 1 by default. With 0, the
    /// node holds no replicas.
    pub weight: u16,
    /// Whether the node may vote in the strong group; false by default. Voters should stay on and
    /// have a reliable disk, so laptops are unsuitable.
    pub voter: bool,
    /// The address on which the node listens for members, over UDP, and over TCP for networks that
    /// block UDP.
    pub listen: SocketAddr,
    /// Whether members on the local network find each other by multicast; true by default. Only
    /// members can read the messages.
    ///
    /// An application also has to set [`NetLimits::nearby`](meshwork_net::NetLimits::nearby).
    #[serde(skip_serializing_if = "is_on")]
    pub nearby: bool,
    /// Whether the node relays connections between members that cannot reach each other; true by
    /// default.
    #[serde(skip_serializing_if = "is_on")]
    pub relay: bool,
    /// Whether the node asks its router to forward a port to it; true by default.
    ///
    /// An application also has to set
    /// [`NetLimits::port_mapping`](meshwork_net::NetLimits::port_mapping).
    #[serde(skip_serializing_if = "is_on")]
    pub port_mapping: bool,
    /// Whether the node looks for direct connections to members behind routers; true by default.
    #[serde(skip_serializing_if = "is_on")]
    pub hole_punching: bool,
    /// A file with a certificate in PEM for port 443, for networks that inspect certificates. By
    /// default, the node creates its own. A changed file is read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    /// A file with the key of this certificate, unless the certificate file contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_key: Option<PathBuf>,
    /// Whether the machine runs on its battery and should be woken rarely; false by default.
    ///
    /// An application can change this at any time with
    /// [`Mesh::set_battery`](crate::Mesh::set_battery).
    #[serde(skip_serializing_if = "is_off")]
    pub battery: bool,
    /// The addresses to advertise to other members instead of those on which the node listens, for
    /// example behind a port forwarding.
    #[serde(deserialize_with = "ip_addresses")]
    pub advertise: Vec<SocketAddr>,
    /// Host names to advertise in the same way. Members resolve them for each connection. In the
    /// file, they are part of `advertise`.
    #[serde(skip)]
    pub advertise_names: Vec<Address>,
    /// The address of the HTTP API (TCP) for programs on this machine.
    pub http: SocketAddr,
    /// The number of replicas of each key, 3 by default. All nodes of a mesh should have the same
    /// value.
    pub replication_factor: usize,
    /// The storage engine: `fjall` by default, or `sled`, which is known to lose acknowledged
    /// writes in power failures.
    pub store: StoreEngine,
    /// Memory for the cache of the storage engine in MiB, 16 by default.
    pub cache_mib: u64,
    /// The maximum of the content of files that this node sends to other members, in KiB a second;
    /// unlimited by default. A value below 64 can make a member ask others instead.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_kib_per_second: Option<NonZeroU32>,
    /// The same for the content that this node fetches from other members; unlimited by default.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_fetch_kib_per_second: Option<NonZeroU32>,
    /// Whether the network of the machine is [metered](crate::NetworkCost::Metered); false by
    /// default.
    ///
    /// Applications change this while the node runs with
    /// [`Mesh::set_network_cost`](crate::Mesh::set_network_cost).
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub metered: bool,
    /// The space on this machine for the content of files that the mesh stores here, such as `2T`.
    /// By default, it is a quarter of the free space, and nothing on battery or with weight 0.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub room: Option<ByteSize>,
    /// The space for other content, which was written or read on this node. By default, it is a
    /// quarter of the free space. Beyond it, the node deletes what was not used for longest and is
    /// stored on enough other machines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub files_cache: Option<ByteSize>,
    /// The API for web pages and other machines, which opens if the file has a table `[apps]`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub apps: Option<AppsSettings>,
}

/// The settings of the API for web pages and other machines.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct AppsSettings {
    /// The address on which the API listens (TCP), 127.0.0.1:7119 by default.
    pub listen: SocketAddr,
    /// The origins of web pages that may use the API beside its own page, such as
    /// `https://todo.example`; `*` allows all.
    pub origins: Vec<String>,
    /// A file with a certificate in PEM, which makes the API use TLS. A changed file is read again.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate: Option<PathBuf>,
    /// A file with the key of this certificate, unless the certificate file contains it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub certificate_key: Option<PathBuf>,
    /// Whether other machines may connect without TLS, for networks without eavesdroppers; false by
    /// default.
    pub in_clear: bool,
    /// An identity provider at which users sign in; a table in the file.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub sign_in: Option<SignInSettings>,
}

/// An identity provider (OpenID Connect), and the rights of its users.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct SignInSettings {
    /// The address of the provider, as in the claim `iss` of its tokens.
    pub issuer: String,
    /// The claim `aud` of its tokens, which names the application that they are for.
    pub audience: String,
    /// The rights of the users, such as `write users/{sub}/`, or `write notes/ if groups=editors`.
    pub grants: Vec<String>,
}

impl Default for AppsSettings {
    fn default() -> Self {
        Self {
            listen: SocketAddr::from(([127, 0, 0, 1], 7_119)),
            origins: Vec::new(),
            certificate: None,
            certificate_key: None,
            in_clear: false,
            sign_in: None,
        }
    }
}

/// A storage engine of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase", try_from = "String")]
#[non_exhaustive]
pub enum StoreEngine {
    /// The default engine.
    #[default]
    Fjall,
    /// An alternative engine, which can lose data in a power failure.
    #[cfg(feature = "sled")]
    Sled,
    /// A store in memory: all data is lost when the node stops.
    Memory,
}

/// The text names no storage engine.
///
/// The caller is at fault. The message offers only engines that store data durably.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("unknown storage engine {0:?}; available: {ENGINES}")]
pub struct UnknownEngine(pub String);

#[cfg(feature = "sled")]
const ENGINES: &str = "\"fjall\" or \"sled\"";
#[cfg(not(feature = "sled"))]
const ENGINES: &str = "\"fjall\"";

impl TryFrom<String> for StoreEngine {
    type Error = UnknownEngine;

    fn try_from(name: String) -> Result<Self, UnknownEngine> {
        match name.as_str() {
            "fjall" => Ok(Self::Fjall),
            #[cfg(feature = "sled")]
            "sled" => Ok(Self::Sled),
            "memory" => Ok(Self::Memory),
            _ => Err(UnknownEngine(name)),
        }
    }
}

impl From<StoreEngine> for EngineKind {
    fn from(engine: StoreEngine) -> Self {
        match engine {
            StoreEngine::Fjall => Self::Fjall,
            #[cfg(feature = "sled")]
            StoreEngine::Sled => Self::Sled,
            StoreEngine::Memory => Self::Memory,
        }
    }
}

/// The settings file cannot be used.
///
/// Edit it, or delete it to return to the defaults.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadSettings {
    /// The file cannot be read.
    #[error("{} cannot be read: {source}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The encoding of the file is not supported.
    #[error("{} cannot be read: {source}", path.display())]
    Text {
        /// The path of the file.
        path: PathBuf,
        /// The reason.
        source: DecodeText,
    },
    /// The file is not valid TOML, or a setting has an invalid value.
    #[error("{} has an error: {source}", path.display())]
    Parse {
        /// The path of the file.
        path: PathBuf,
        /// The place of the error and its reason.
        source: Box<toml::de::Error>,
    },
}

/// Replaces words such as `yes` and `off` by `true` and `false`, because TOML has no other words
/// for these.
fn with_truths(text: &str) -> String {
    let lines = text.lines().map(|line| {
        let (name, value) = line.split_once('=').unwrap_or((line, ""));
        let value = value.split('#').next().unwrap_or_default().trim();
        match value.to_ascii_lowercase().as_str() {
            "yes" | "on" | "true" => format!("{name}= true\n"),
            "no" | "off" | "false" => format!("{name}= false\n"),
            _ => format!("{line}\n"),
        }
    });
    lines.collect()
}

/// Leaves a setting that is on by default out of the file, so that the previous release can read
/// it.
const fn is_on(setting: &bool) -> bool {
    *setting
}

/// The same for a setting that is off by default.
const fn is_off(setting: &bool) -> bool {
    !*setting
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: "node".into(),
            zone: String::new(),
            weight: 1,
            voter: false,
            listen: SocketAddr::from(([0, 0, 0, 0], 0)),
            nearby: true,
            relay: true,
            port_mapping: true,
            hole_punching: true,
            certificate: None,
            certificate_key: None,
            battery: false,
            advertise: Vec::new(),
            advertise_names: Vec::new(),
            http: SocketAddr::from(([127, 0, 0, 1], 0)),
            replication_factor: 3,
            store: StoreEngine::default(),
            cache_mib: 16,
            files_kib_per_second: None,
            files_fetch_kib_per_second: None,
            metered: false,
            room: None,
            files_cache: None,
            apps: None,
        }
    }
}

impl Settings {
    /// Returns the path of the settings file in a data folder.
    #[must_use]
    pub fn path(folder: &Path) -> PathBuf {
        folder.join("settings.toml")
    }

    /// Reads the settings of a data folder.
    ///
    /// Without a settings file, the defaults apply.
    ///
    /// # Errors
    /// [`ReadSettings`] if the file cannot be read or has an error.
    pub fn read(folder: &Path) -> Result<Self, ReadSettings> {
        Self::read_with_role(folder).map(|(settings, _)| settings)
    }

    /// The same as [`read`](Self::read), with the role that the settings `server` and `ephemeral` give.
    ///
    /// # Errors
    /// [`ReadSettings`] if the file cannot be read or has an error.
    pub fn read_with_role(folder: &Path) -> Result<(Self, MemberRole), ReadSettings> {
        Self::read_all(folder).map(|(settings, (duties, _), _)| (settings, duties.role))
    }

    /// Returns the tier that the setting `cold` gives.
    ///
    /// # Errors
    /// [`ReadSettings`] if the file cannot be read or has an error.
    pub fn read_tier(folder: &Path) -> Result<MemberTier, ReadSettings> {
        Self::read_all(folder).map(|(_, (duties, _), _)| duties.tier)
    }

    fn read_all(folder: &Path) -> Result<AllSettings, ReadSettings> {
        let path = Self::path(folder);
        let bytes = match std::fs::read(&path) {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Default::default()),
            Err(error) => {
                let source = explained(&path, error);
                return Err(ReadSettings::Read { path, source });
            }
        };
        let text = match decode_text(bytes) {
            Ok(text) => text,
            Err(source) => return Err(ReadSettings::Text { path, source }),
        };
        let parse = |text: &str| {
            let (duties, rest) = role::split(text)?;
            let (sagas, rest) = SagaSettings::split(&rest)?;
            let (backup, rest) = BackupSettings::split(&rest)?;
            Self::parse(&rest).map(|settings| (settings, (duties, sagas), backup))
        };
        let source = match parse(&text) {
            Ok(settings) => return Ok(settings),
            Err(source) => Box::new(source),
        };
        let other_words = parse(&with_truths(&text)).ok();
        other_words.ok_or(ReadSettings::Parse { path, source })
    }

    /// Writes the settings to a data folder.
    ///
    /// They apply from the next start of the node. Comments in an existing file are lost.
    ///
    /// # Errors
    /// The error of the system. The existing file is then unchanged.
    pub fn write(&self, folder: &Path) -> io::Result<()> {
        let role = Self::read_with_role(folder).map(|(_, role)| role);
        self.write_with_role(folder, role.unwrap_or_default())
    }

    /// The same as [`write`](Self::write), which keeps the role in the file, with another role.
    ///
    /// # Errors
    /// The error of the system. The existing file is then unchanged.
    pub fn write_with_role(&self, folder: &Path, role: MemberRole) -> io::Result<()> {
        let tier = Self::read_tier(folder).unwrap_or_default();
        self.write_with_duties(folder, MemberDuties { role, tier })
    }

    /// The same as [`write`](Self::write), which keeps the tier in the file, with another tier.
    ///
    /// # Errors
    /// The error of the system. The existing file is then unchanged.
    pub fn write_with_tier(&self, folder: &Path, tier: MemberTier) -> io::Result<()> {
        let role = Self::read_with_role(folder).map(|(_, role)| role);
        let role = role.unwrap_or_default();
        self.write_with_duties(folder, MemberDuties { role, tier })
    }

    fn write_with_duties(&self, folder: &Path, duties: MemberDuties) -> io::Result<()> {
        let backup = BackupSettings::read(folder).unwrap_or_default();
        let sagas = SagaSettings::read(folder).unwrap_or_default();
        let text = role::lines(duties) + &sagas.lines() + &backup.lines() + &self.to_toml();
        let path = Self::path(folder);
        let written = write_atomically(&path, text.as_bytes());
        written.map_err(|error| explained(&path, error))
    }

    fn parse(text: &str) -> Result<Self, toml::de::Error> {
        let settings: Self = toml::from_str(text)?;
        if settings.certificate_key.is_some() && settings.certificate.is_none() {
            let alone = "`certificate_key` needs `certificate`, the file of the certificate";
            return Err(toml::de::Error::custom(alone));
        }
        let NamesPart { advertise } = toml::from_str(text)?;
        let names = advertise.iter().filter_map(|text| text.parse().ok());
        Ok(Self {
            advertise_names: names
                .filter(|address: &Address| address.ip().is_none())
                .collect(),
            ..settings
        })
    }

    /// Returns the text of the settings file.
    #[must_use]
    #[expect(clippy::missing_panics_doc, reason = "plain fields always fit TOML")]
    pub fn to_toml(&self) -> String {
        let text = toml::to_string(self).expect("settings are plain fields with names");
        if self.advertise_names.is_empty() {
            return text;
        }
        let all: toml::Value = self
            .told()
            .map(|address| address.to_string())
            .collect::<Vec<_>>()
            .into();
        let lines = text
            .lines()
            .map(|line| match line.starts_with("advertise = ") {
                true => format!("advertise = {all}\n"),
                false => format!("{line}\n"),
            });
        lines.collect()
    }

    /// Returns whether an HTTP API listens on a port. Members cannot connect to this port over TCP.
    pub(crate) fn has_door_at(&self, port: u16) -> bool {
        let apps = self.apps.as_ref().map(|apps| apps.listen);
        let mut doors = [Some(self.http), apps].into_iter().flatten();
        doors.any(|door| door.port() == port)
    }

    /// Sets the addresses and host names to advertise to other members.
    pub(crate) fn tell(&mut self, addresses: Vec<Address>) {
        self.advertise = addresses.iter().filter_map(Address::ip).collect();
        let names = addresses.into_iter().filter(|at| at.ip().is_none());
        self.advertise_names = names.collect();
    }

    /// Returns all addresses and host names that are advertised to other members.
    pub(crate) fn told(&self) -> impl Iterator<Item = Address> {
        let known = self.advertise.iter().copied().map(Address::from);
        known.chain(self.advertise_names.iter().cloned())
    }
}

/// The part of the file that may contain host names.
#[derive(Default, Deserialize)]
#[serde(default)]
struct NamesPart {
    advertise: Vec<String>,
}

/// Deserializes a list of addresses, and leaves out host names.
fn ip_addresses<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<SocketAddr>, D::Error> {
    let mut known = Vec::new();
    for text in Vec::<String>::deserialize(from)? {
        let address: Address = text.parse().map_err(D::Error::custom)?;
        known.extend(address.ip());
    }
    Ok(known)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_round_trip_and_typing_errors_are_refused() {
        let folder = tempfile::tempdir().unwrap();
        let settings = Settings {
            zone: "cellar".into(),
            ..Settings::default()
        };
        settings.write(folder.path()).unwrap();
        assert_eq!(Settings::read(folder.path()).unwrap(), settings);
        std::fs::write(Settings::path(folder.path()), "zona = 'x'").unwrap();
        assert!(matches!(
            Settings::read(folder.path()),
            Err(ReadSettings::Parse { .. })
        ));
    }

    #[test]
    fn an_unknown_engine_is_refused_and_none_is_offered_that_forgets() {
        let read = |name: &str| toml::from_str::<Settings>(&format!("store = '{name}'"));
        let refused = read("rocks").unwrap_err().to_string();
        assert!(refused.contains("fjall"), "{refused}");
        assert!(!refused.contains("memory"), "{refused}");
        assert_eq!(read("memory").unwrap().store, StoreEngine::Memory);
        let written = Settings::default().to_toml();
        assert!(written.contains("store = \"fjall\""), "{written}");
    }

    #[test]
    fn names_stand_beside_addresses_and_nonsense_is_refused() {
        let text = "advertise = ['cellar.example:7117', '192.0.2.1:4001', '[2001:db8::1]:1']";
        let settings = Settings::parse(text).unwrap();
        assert_eq!(settings.advertise.len(), 2);
        assert_eq!(
            settings.advertise_names,
            ["cellar.example:7117".parse().unwrap()]
        );
        assert_eq!(Settings::parse(&settings.to_toml()), Ok(settings));
        let refused = Settings::parse("advertise = ['http://cellar']").unwrap_err();
        assert!(refused.to_string().contains("HOST:PORT"));
    }

    #[test]
    fn settings_are_read_as_windows_saves_them_and_nothing_in_them_is_dropped() {
        let folder = tempfile::tempdir().unwrap();
        let read = |bytes: &[u8]| {
            std::fs::write(Settings::path(folder.path()), bytes).unwrap();
            Settings::read(folder.path())
        };
        let text = "zone = \"Büro\"\r\nweight = 2\r\n";
        let wide = text.encode_utf16().flat_map(u16::to_le_bytes);
        for bytes in [
            [b"\xef\xbb\xbf", text.as_bytes()].concat(),
            [0xff, 0xfe].into_iter().chain(wide).collect(),
        ] {
            let settings = read(&bytes).unwrap();
            assert_eq!((&*settings.zone, settings.weight), ("Büro", 2));
        }
        let latin = read(b"zone = \"B\xfcro\"").unwrap_err();
        assert!(
            latin.to_string().contains("save the file as UTF-8"),
            "{latin}"
        );
        assert!(read(b"weight = 2\nweight = 3").is_err(), "which one?");
    }

    #[test]
    fn a_door_for_applications_is_a_table_of_its_own() {
        let text = "weight = 2\n[apps]\norigins = ['https://todo.example']\nin_clear = yes\n";
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(Settings::path(folder.path()), text).unwrap();
        let settings = Settings::read(folder.path()).unwrap();
        let apps = settings.apps.as_ref().unwrap();
        assert_eq!(apps.listen, AppsSettings::default().listen);
        assert!(apps.in_clear && apps.origins.len() == 1);
        assert_eq!(Settings::parse(&settings.to_toml()), Ok(settings));
    }

    #[test]
    fn without_a_file_the_defaults_hold() {
        let folder = tempfile::tempdir().unwrap();
        assert_eq!(Settings::read(folder.path()).unwrap(), Settings::default());
    }

    #[test]
    fn a_switch_is_turned_by_the_words_that_people_use() {
        let folder = tempfile::tempdir().unwrap();
        let read = |text: &str| {
            std::fs::write(Settings::path(folder.path()), text).unwrap();
            Settings::read(folder.path())
        };
        for off in ["no", "Off # until May", "FALSE", "false"] {
            let settings =
                read(&format!("name = 'x = no'\nrelay = {off}\nnearby = yes\n")).unwrap();
            assert!(!settings.relay && settings.nearby, "{off}");
            assert_eq!(settings.name, "x = no");
        }
        let wrong = read("relay = never\n").unwrap_err().to_string();
        assert!(wrong.contains("never"), "{wrong}");
    }
}
