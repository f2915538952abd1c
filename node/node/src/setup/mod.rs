//! The setup of a data folder for a member, which either founds a mesh or joins one with a ticket.

pub(crate) mod contacts;
pub(crate) mod first_kept;
pub(crate) mod invites;
pub(crate) mod key_files;
pub(crate) mod listen;
mod rejoin;
pub(crate) mod restoring;
pub(crate) mod settings;
pub(crate) mod standing;
mod unused;

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::io;
use std::net::{SocketAddr, TcpListener, UdpSocket};
use std::path::{Path, PathBuf};
use std::time::Duration;

use meshwork_base::address::Address;
use meshwork_base::admission::{
    CONTINUES_MESH, CertificateRequest, IssueCredential, KeyFile, KeyPurpose, MAY_ADMIT, NoEntropy,
    RejectCredential, Ticket,
};
pub use meshwork_base::admission::{Credential, Keypair, MeshId};
use meshwork_base::internals::MeshKey;
use meshwork_base::wall_clock;
use meshwork_membership::{MemberRole, NodeId};
use meshwork_net::JoinMesh;
use meshwork_store::encryption::{DataFiles, EncryptionError};
use meshwork_store::{DataDir, OpenDataDir, explained};

use self::key_files::{load_or_make, node_key};
use self::rejoin::Former;
pub(crate) use self::restoring::is_restoring;
#[doc(hidden)]
pub use self::unused::{is_unused, leave_unused};
use crate::setup::settings::{ReadSettings, Settings};
pub use crate::setup::standing::Out;

/// The contents of a data folder, except its store.
#[derive(Debug)]
pub struct Member {
    /// The key of the node.
    pub keypair: Keypair,
    /// The id of the mesh.
    pub mesh: MeshId,
    /// The readable name of the mesh.
    pub mesh_name: String,
    /// Whether this node founded the mesh.
    pub founder: bool,
    /// The certificate chain, which proves the membership.
    pub credential: Credential,
    /// The members from the ticket, by which the node finds the mesh.
    pub seeds: BTreeMap<NodeId, Vec<SocketAddr>>,
    /// The settings, which a user may edit.
    pub settings: Settings,
}

/// The options of a setup.
///
/// Absent ones have defaults.
#[derive(Clone, Debug, Default)]
pub struct SetupOptions {
    /// The readable name of the node. By default it is the host name.
    pub name: Option<String>,
    /// The zone of the node. By default it is empty.
    pub zone: Option<String>,
    /// The address on which to listen for members (UDP and TCP).
    pub listen: Option<SocketAddr>,
    /// The address of the HTTP API (TCP).
    pub http: Option<SocketAddr>,
    /// Whether the node may vote in the strong group.
    pub voter: bool,
    /// The addresses to advertise to other members instead of those on which the node listens. Host
    /// names are possible.
    pub advertise: Vec<Address>,
    /// The namespaces that the node mirrors from its first start, as with
    /// [`Mesh::keep`](crate::Mesh::keep).
    pub keep: Vec<String>,
}

/// The setup of a folder failed.
///
/// The completed steps are kept, and another attempt continues from there.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SetUp {
    /// The folder already belongs to a member. Use this member, or choose another folder.
    #[error("{} is already a node of mesh {mesh_name:?}. To start it, run `meshwork up`; for another node, name another folder with --dir. A node that was removed can join again after `meshwork up` has ended with code 7, or after `meshwork leave`", folder.display())]
    Member {
        /// The folder.
        folder: PathBuf,
        /// The name of the mesh.
        mesh_name: String,
    },
    /// The folder belongs to a member of another mesh than that of the ticket, even if both meshes
    /// have the same name. Choose another folder, or leave that mesh first.
    #[error("{} belongs to {}. Name an empty folder with --dir, or leave that mesh first: `meshwork leave`", folder.display(), unused::other_mesh(mesh_name, ticket_mesh))]
    MemberElsewhere {
        /// The folder.
        folder: PathBuf,
        /// The name of the mesh to which the node belongs.
        mesh_name: String,
        /// The name of the mesh in the ticket.
        ticket_mesh: String,
    },
    /// The folder contains the data of another mesh, which its node has left. Choose another
    /// folder.
    #[error("{} holds data of mesh {mesh_name:?}, but the ticket is for another mesh. Name an empty folder with --dir", folder.display())]
    OtherMesh {
        /// The folder.
        folder: PathBuf,
        /// The name of the mesh to which the data belongs.
        mesh_name: String,
    },
    /// The name of the mesh or node is empty, is too long or has control characters. Choose another
    /// name.
    #[error("a name must have 1 to 64 bytes, and no control characters")]
    Name,
    /// The folder cannot be used.
    #[error(transparent)]
    Folder(#[from] OpenDataDir),
    /// A key file cannot be created or read.
    #[error(transparent)]
    Key(#[from] KeyFile),
    /// The operating system has no random bytes.
    #[error(transparent)]
    Entropy(#[from] NoEntropy),
    /// The folder belongs to a node that returns to its mesh, and its settings are not valid. Edit
    /// the file, or delete it.
    #[error(transparent)]
    Settings(ReadSettings),
    /// A file cannot be written, for lack of space or permission.
    #[error("{} cannot be written: {source}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The mesh was not joined.
    #[error("could not join the mesh: {}", chain(.0))]
    Join(#[source] JoinMesh),
    /// The folder is encrypted, and is not [unlocked](crate::encryption::UnlockedFolder).
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
}

/// The folder does not belong to a member, or its contents cannot be used.
///
/// Nothing changed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadMember {
    /// There is no node in the folder.
    #[error("there is no node in {}: create one with `Builder::or_found`, or join a mesh with `Builder::or_join`", folder.display())]
    NoMember {
        /// The folder.
        folder: PathBuf,
    },
    /// The node left its mesh for good, or was removed. It can return with a ticket, and its stored
    /// data is kept.
    #[error("the node in {} {how} mesh {mesh_name:?} for good. To come back, run `meshwork invite` on a member, and `meshwork join TICKET` here; the data in this folder is kept", folder.display())]
    Out {
        /// The folder.
        folder: PathBuf,
        /// The name of the mesh.
        mesh_name: String,
        /// Whether the node left or was removed.
        how: Out,
    },
    /// A file cannot be read.
    #[error("{} cannot be read: {source}", path.display())]
    Read {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// A file has invalid contents, because the disk failed or the file was edited. Restore it from
    /// a backup.
    #[error("{} is damaged. Restore it from a backup, or join again with another folder", path.display())]
    Damaged {
        /// The path of the file.
        path: PathBuf,
    },
    /// The settings are not valid.
    #[error(transparent)]
    Settings(#[from] ReadSettings),
    /// The key of the node cannot be read.
    #[error(transparent)]
    Key(#[from] KeyFile),
    /// The certificate is not valid: it belongs to another mesh or node, or has expired.
    #[error("the certificate in {} is not valid: {source}. Get a ticket from a member, and join again", folder.display())]
    Credential {
        /// The folder.
        folder: PathBuf,
        /// The reason.
        source: RejectCredential,
    },
    /// The folder is encrypted, and is not [unlocked](crate::encryption::UnlockedFolder).
    #[error(transparent)]
    Encryption(#[from] EncryptionError),
    /// The restore of a backup into the folder was interrupted, so the node lacks data. Repeat it.
    #[error("the restore into {} has not finished: run the same `meshwork init --restore` again", folder.display())]
    Restoring {
        /// The folder.
        folder: PathBuf,
    },
}

/// Names of the files in a data folder.
mod file {
    pub(crate) const NODE_KEY: &str = "node.key";
    pub(crate) const MESH_KEY: &str = "mesh.key";
    pub(crate) const MEMBER: &str = "member";
}

/// The port that the HTTP API uses if it is free.
const HTTP_PORT: u16 = 7118;

/// Founds a mesh: creates its key, the key and certificate of this node, and the settings.
///
/// # Errors
/// [`SetUp`]. The folder of an existing member is left unchanged.
pub fn found(folder: &Path, mesh_name: &str, options: &SetupOptions) -> Result<Member, SetUp> {
    let opened = claim(folder)?;
    let mesh_key = MeshKey::root(load_or_make(folder, file::MESH_KEY, KeyPurpose::Mesh)?);
    certify(&opened, &mesh_key, MAY_ADMIT, mesh_name, options)
}

/// Sets up a new administrator of an existing mesh with the file of its mesh key.
///
/// The node starts without data, and is backfilled by the members that it finds. The key is not
/// copied into the folder. Members refuse the node if the key is revoked. `meshwork mesh-key new`
/// revokes all earlier keys, and removing or limiting the founder revokes its file `mesh.key`.
///
/// # Errors
/// [`SetUp`]. The folder of an existing member is left unchanged.
pub fn continue_mesh(
    folder: &Path,
    mesh_name: &str,
    key_file: &Path,
    options: &SetupOptions,
) -> Result<Member, SetUp> {
    let mesh_key = MeshKey::load(key_file)?;
    let roles = MAY_ADMIT | CONTINUES_MESH;
    certify(&claim(folder)?, &mesh_key, roles, mesh_name, options)
}

/// Sets up a node whose certificate the mesh key signs.
fn certify(
    opened: &DataDir,
    mesh_key: &MeshKey,
    roles: u32,
    mesh_name: &str,
    options: &SetupOptions,
) -> Result<Member, SetUp> {
    let folder = opened.folder();
    let keypair = load_or_make(folder, file::NODE_KEY, KeyPurpose::Node)?;
    let settings = options.settings(folder);
    let credential = mesh_key
        .issue(CertificateRequest {
            subject: keypair.node_id(),
            name: settings.name.clone(),
            issued_s: wall_clock::now_s(),
            expires_s: None,
            roles,
        })
        .map_err(name_only)?;
    let member = Member {
        mesh: mesh_key.mesh_id(),
        mesh_name: checked_name(mesh_name)?,
        founder: credential.founder().is_some(),
        keypair,
        credential,
        seeds: BTreeMap::new(),
        settings,
    };
    member.save(folder)?;
    Ok(member)
}

/// Joins a mesh with a ticket.
///
/// After a failure, the same ticket can be tried again until it expires.
///
/// In the folder of a node that has left this mesh or was removed, the node returns as a new
/// member. It keeps its stored data, and its settings except those in `options`. A node that has
/// left another mesh can join this one if its store is empty.
///
/// # Errors
/// [`SetUp`]. The folder of an existing member is left unchanged.
///
/// # Panics
/// Outside a tokio runtime with I/O and time enabled.
pub async fn join(
    folder: &Path,
    ticket: &Ticket,
    options: &SetupOptions,
    deadline: Duration,
) -> Result<Member, SetUp> {
    let (opened, former) = claim_again(folder).map_err(|error| elsewhere(folder, ticket, error))?;
    let moves = former
        .as_ref()
        .is_some_and(|former| former.mesh != ticket.mesh);
    let (keypair, settings) = match &former {
        None => (
            load_or_make(folder, file::NODE_KEY, KeyPurpose::Node)?,
            options.settings(folder),
        ),
        Some(former) => {
            let settings = Settings::read(folder).map_err(SetUp::Settings)?;
            if moves && !unused::is_empty(&opened, &settings) {
                return Err(SetUp::OtherMesh {
                    folder: folder.to_path_buf(),
                    mesh_name: former.mesh_name.clone(),
                });
            }
            (former.next_key(folder)?, options.change(settings))
        }
    };
    let joined = meshwork_net::join_mesh(&keypair, ticket, &settings.name, deadline)
        .await
        .map_err(SetUp::Join)?;
    let member = Member {
        keypair,
        mesh: joined.mesh,
        mesh_name: checked_name(&joined.mesh_name)?,
        founder: false,
        credential: joined.credential,
        seeds: ticket
            .hosts()
            .map(|host| (host.node, host.addresses()))
            .collect(),
        settings,
    };
    for name in ticket.hosts().flat_map(|host| host.names()) {
        contacts::remember(folder, &name).map_err(SetUp::write(folder))?;
    }
    if moves {
        unused::clear(&opened).map_err(SetUp::write(folder))?;
    }
    if former.is_some() {
        Former::take_next_key(folder)?;
    }
    take_role(folder, &member.settings, ticket).map_err(SetUp::write(folder))?;
    first_kept::write(folder, &options.keep).map_err(SetUp::write(folder))?;
    member.save(folder)?;
    drop(opened);
    Ok(member)
}

/// Makes a node ephemeral or lasting, as its ticket says. A server that returns stays one.
fn take_role(folder: &Path, settings: &Settings, ticket: &Ticket) -> io::Result<()> {
    let role = match Settings::read_with_role(folder) {
        _ if ticket.is_ephemeral() => MemberRole::Ephemeral,
        Ok((_, MemberRole::Server)) => MemberRole::Server,
        Ok(_) | Err(_) => MemberRole::Member,
    };
    settings.write_with_role(folder, role)
}

/// Stores an address at which a stopped node looks for members when it starts.
///
/// # Errors
/// The folder cannot be written.
pub fn remember_contact(folder: &Path, address: &Address) -> io::Result<()> {
    contacts::remember(folder, address)
}

/// Deletes an address that [`remember_contact`] has stored.
///
/// Returns whether it was known.
///
/// # Errors
/// The folder cannot be written.
pub fn forget_contact(folder: &Path, address: &Address) -> io::Result<bool> {
    contacts::forget(folder, address)
}

/// The contents of the file `member`, which the setup writes once.
#[derive(serde::Serialize, serde::Deserialize)]
struct Record {
    mesh: MeshId,
    mesh_name: String,
    founder: bool,
    credential: Vec<u8>,
    seeds: Vec<(NodeId, Vec<SocketAddr>)>,
}

/// The version of this file.
const RECORD_VERSION: u8 = 1;

impl Record {
    fn read(folder: &Path) -> Result<Self, LoadMember> {
        let path = folder.join(file::MEMBER);
        // A folder without a node needs no key.
        let read = match path.metadata() {
            Ok(_) => DataFiles::of(folder)?.file(file::MEMBER).read(),
            Err(error) => Err(error),
        };
        let bytes = match read {
            Ok(bytes) => bytes,
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                return Err(LoadMember::NoMember {
                    folder: folder.to_path_buf(),
                });
            }
            Err(error) => {
                let source = explained(&path, error);
                return Err(LoadMember::Read { path, source });
            }
        };
        let record = match bytes.split_first() {
            Some((&RECORD_VERSION, body)) => postcard::from_bytes(body).ok(),
            _ => None,
        };
        record.ok_or(LoadMember::Damaged { path })
    }
}

/// Whether a folder belongs or belonged to a member.
pub(crate) fn is_member(folder: &Path) -> bool {
    folder.join(file::MEMBER).exists()
}

impl Member {
    /// Reads the folder of a member.
    ///
    /// # Errors
    /// [`LoadMember`].
    pub fn load(folder: &Path) -> Result<Self, LoadMember> {
        Ok(Self::load_with_role(folder)?.0)
    }

    /// The same as [`load`](Self::load), and returns the role in the settings.
    pub(crate) fn load_with_role(folder: &Path) -> Result<(Self, MemberRole), LoadMember> {
        let record = Record::read(folder)?;
        let damaged = || LoadMember::Damaged {
            path: folder.join(file::MEMBER),
        };
        if let Some(former) = Former::read(folder, &record) {
            return Err(former.refusal(folder));
        }
        let keypair = node_key(&DataFiles::of(folder)?)?;
        let credential = Credential::decode(&record.credential)
            .ok()
            .ok_or_else(damaged)?;
        credential
            .verify_own(record.mesh, keypair.node_id(), wall_clock::now_s())
            .map_err(|source| LoadMember::Credential {
                folder: folder.to_path_buf(),
                source,
            })?;
        let (settings, role) = Settings::read_with_role(folder)?;
        let member = Self {
            keypair,
            mesh: record.mesh,
            mesh_name: record.mesh_name,
            founder: record.founder,
            credential,
            seeds: record.seeds.into_iter().collect(),
            settings,
        };
        Ok((member, role))
    }

    /// Whether [`continue_mesh`] has set up this node.
    pub(crate) fn continues_mesh(&self) -> bool {
        let own = self.credential.leaf();
        own.is_some_and(|own| own.roles() & CONTINUES_MESH != 0)
    }

    fn save(&self, folder: &Path) -> Result<(), SetUp> {
        let settings = self.settings.write(folder);
        settings.map_err(SetUp::write(&Settings::path(folder)))?;
        let record = Record {
            mesh: self.mesh,
            mesh_name: self.mesh_name.clone(),
            founder: self.founder,
            credential: self.credential.encode(),
            seeds: self.seeds.clone().into_iter().collect(),
        };
        let bytes = postcard::serialize_with_flavor(&record, vec![RECORD_VERSION])
            .expect("encoding into a growing vector cannot fail");
        // This file is written last, because it turns the folder into that of a member.
        let file = DataFiles::of(folder)?.file(file::MEMBER);
        file.write(&bytes).map_err(SetUp::write(file.path()))
    }
}

impl SetUp {
    /// Returns the error for a path that cannot be written.
    fn write(path: &Path) -> impl FnOnce(io::Error) -> Self {
        let path = path.to_path_buf();
        move |error| {
            let source = explained(&path, error);
            Self::Write { path, source }
        }
    }
}

impl SetupOptions {
    /// Returns the existing settings of a folder, changed by these options.
    fn change(&self, old: Settings) -> Settings {
        let mut new = Settings {
            name: self.name.clone().unwrap_or(old.name),
            zone: self.zone.clone().unwrap_or(old.zone),
            voter: self.voter || old.voter,
            listen: self.listen.unwrap_or(old.listen),
            http: self.http.unwrap_or(old.http),
            ..old
        };
        if !self.advertise.is_empty() {
            new.tell(self.advertise.clone());
        }
        new
    }

    fn settings(&self, folder: &Path) -> Settings {
        let name = || node_name(&host_name(), folder);
        let mut settings = Settings {
            name: self.name.clone().unwrap_or_else(name),
            zone: self.zone.clone().unwrap_or_default(),
            voter: self.voter,
            listen: self.listen.unwrap_or_else(|| {
                let any = SocketAddr::from(([0, 0, 0, 0], Address::PORT));
                free(any, |at| UdpSocket::bind(at)?.local_addr())
            }),
            http: self.http.unwrap_or_else(|| {
                let local = SocketAddr::from(([127, 0, 0, 1], HTTP_PORT));
                free(local, |at| TcpListener::bind(at)?.local_addr())
            }),
            ..Settings::default()
        };
        settings.tell(self.advertise.clone());
        settings
    }
}

/// Opens a folder that belongs to no member yet. The folder is locked until the result is dropped.
fn claim(folder: &Path) -> Result<DataDir, SetUp> {
    match claim_again(folder)? {
        (dir, None) => Ok(dir),
        (_, Some(former)) => Err(SetUp::Member {
            folder: folder.to_path_buf(),
            mesh_name: former.mesh_name,
        }),
    }
}

/// Opens a folder in the same way, and also one whose node is no longer in its mesh.
fn claim_again(folder: &Path) -> Result<(DataDir, Option<Former>), SetUp> {
    let opened = DataDir::open(folder)?;
    match Member::load(folder) {
        Err(LoadMember::NoMember { .. }) => Ok((opened.dir, None)),
        Err(LoadMember::Out { .. }) => {
            let record = Record::read(folder).ok();
            let former = record.and_then(|record| Former::read(folder, &record));
            Ok((opened.dir, former))
        }
        Err(LoadMember::Encryption(error)) => Err(error.into()),
        // A damaged folder still belongs to a member, so nothing is overwritten.
        member => Err(SetUp::Member {
            folder: folder.to_path_buf(),
            mesh_name: member.map_or_else(|_| "?".into(), |member| member.mesh_name),
        }),
    }
}

/// Replaces the error if a folder belongs to a member of another mesh than that of the ticket.
fn elsewhere(folder: &Path, ticket: &Ticket, error: SetUp) -> SetUp {
    let is_taken = matches!(
        error,
        SetUp::Member { .. } | SetUp::Folder(OpenDataDir::InUse { .. })
    );
    match unused::mesh_of(folder) {
        Ok((mesh, mesh_name)) if is_taken && mesh != ticket.mesh => SetUp::MemberElsewhere {
            folder: folder.to_path_buf(),
            mesh_name,
            ticket_mesh: ticket.mesh_name.clone(),
        },
        Ok(_) | Err(_) => error,
    }
}

fn checked_name(name: &str) -> Result<String, SetUp> {
    let fits = !name.is_empty() && name.len() <= 64 && !name.chars().any(char::is_control);
    if fits {
        Ok(name.to_owned())
    } else {
        Err(SetUp::Name)
    }
}

/// Converts the error of a certificate that the mesh key issues. Only the name in it can be
/// invalid.
fn name_only(_: IssueCredential) -> SetUp {
    SetUp::Name
}

/// Returns the host name, followed by the name of the folder unless that is a usual one, because
/// one machine can run several nodes.
fn node_name(machine: &str, folder: &Path) -> String {
    let folder = std::path::absolute(folder).unwrap_or_default();
    let last = folder.file_name().and_then(OsStr::to_str);
    let last = last.map_or("", |name| name.trim_start_matches('.'));
    match last {
        "" | "meshwork" | "data" => machine.to_owned(),
        _ => checked_name(&format!("{machine}-{last}")).unwrap_or_else(|_| machine.to_owned()),
    }
}

fn host_name() -> String {
    let name = meshwork_base::platform::host_name();
    checked_name(&name).unwrap_or_else(|_| "node".to_owned())
}

/// Returns the wanted port, or a free one if it is in use, so that several nodes on one machine
/// need no settings.
fn free(wanted: SocketAddr, bind: fn(SocketAddr) -> io::Result<SocketAddr>) -> SocketAddr {
    let any = SocketAddr::new(wanted.ip(), 0);
    bind(wanted).or_else(|_| bind(any)).unwrap_or(wanted)
}

/// Returns an error and its causes in one line.
fn chain(error: &dyn std::error::Error) -> String {
    let mut text = error.to_string();
    let mut source = error.source();
    while let Some(cause) = source {
        text.push_str(": ");
        text.push_str(&cause.to_string());
        source = cause.source();
    }
    text
}

#[cfg(test)]
meshwork_test_formats::pin_format!(member_files, RECORD_VERSION, [Record]);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_of_one_machine_have_names_of_their_own() {
        let named = |folder: &str| node_name("vm", Path::new(folder));
        assert_eq!(named("/srv/a"), "vm-a");
        assert_eq!(named("/srv/.shop"), "vm-shop");
        assert_eq!(named("/home/x/.local/share/meshwork"), "vm");
        assert_eq!(named(&format!("/srv/{}", "a".repeat(70))), "vm");
    }
}
