//! The arguments of the program.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::cli::{
    backup, claim, collections, completions, connect, dev, doctor, document, elect, erase, files,
    history, keep, keeper, laws, leave, leaves, link, list, lock, log, ls, members, mesh, mesh_key,
    namespace, op, open, project, query, queue, quota, receipts, saga, schedule, schema, service,
    setup, sim, status, store, strong, synced_folder, token, txn, undelete, up, update, values,
    view, watch,
};
use crate::{bench, demo};

/// The commit that `build.rs` has found, or an empty text.
pub(super) const COMMIT: &str = env!("MESHWORK_BUILT_FROM");
const VERSION: &str = env!("MESHWORK_LONG_VERSION");

/// A peer-to-peer data store: every node accepts writes at any time, even offline, and all nodes end up with the same data.
#[derive(Debug, Parser)]
#[command(name = "meshwork", version = VERSION, max_term_width = 100, after_help = AFTER_HELP)]
pub(crate) struct Cli {
    /// The node's data folder; by default ~/.local/share/meshwork, or its equivalent on your system
    #[arg(long, global = true, env = "MESHWORK_DIR", value_name = "DIR")]
    pub(crate) dir: Option<PathBuf>,

    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Debug, Subcommand)]
pub(crate) enum Command {
    /// Create a mesh, with this machine as its first node
    Init(setup::InitArgs),
    /// Join a mesh, with a ticket from `meshwork invite`
    Join(setup::JoinArgs),
    /// Run the node, until Ctrl-C
    #[command(visible_alias = "start")]
    Up(up::UpArgs),
    /// Run the node as a service that starts with this machine
    Service(Sub<service::ServiceCommand>),
    /// Print a ticket for another machine
    Invite(mesh::InviteArgs),
    /// Show the members, and which of them lack changes
    Status(status::StatusArgs),
    /// Open the dashboard in a browser
    #[command(visible_alias = "dashboard")]
    Open(open::OpenArgs),
    /// List, remove or limit members
    Members(members::MembersArgs),
    /// Show or replace the key that can restore the mesh
    MeshKey(mesh_key::MeshKeyArgs),
    /// List, limit or revoke leaves: devices that are no members
    Leaves(leaves::LeavesArgs),
    /// Give this node the address of another one
    Connect(connect::ConnectArgs),
    /// Replicate keys from another mesh, such as that of another region
    Link(link::LinkArgs),
    /// Test the connections to other members, and suggest fixes
    Doctor(doctor::DoctorArgs),
    /// Hand over this node's data, and leave the mesh for good
    Leave(leave::LeaveArgs),
    /// Write a value under a key, or many keys from a file
    Put(values::PutArgs),
    /// Write some fields of a record, which is a JSON object
    Update(update::UpdateArgs),
    /// Show the value of a key
    #[command(visible_aliases = ["show", "cat"])]
    Get(values::GetArgs),
    /// List namespaces and keys
    #[command(visible_alias = "keys")]
    Ls(ls::LsArgs),
    /// Show which members have a key, and which lack it
    Where(receipts::WhereArgs),
    /// Mirror a namespace on this node, for use without a network
    Keep(keep::KeepArgs),
    /// Query a namespace with SQL, once or after each change
    #[command(visible_alias = "sql")]
    Query(query::QueryArgs),
    /// Create, list and remove the SQL views of namespaces
    View(Sub<view::ViewCommand>),
    /// Append to and read streams of events
    Log(Sub<log::LogCommand>),
    /// Create and revoke access tokens for applications
    Token(Sub<token::TokenCommand>),
    /// Set rules for the fields of records
    Schema(Sub<schema::SchemaCommand>),
    /// Limit the data of each user or project
    Quota(Sub<quota::QuotaCommand>),
    /// Show the users and projects with the most data
    Usage(quota::UsageArgs),
    /// Wait until other members have the changes of this node
    Sync(receipts::SyncArgs),
    /// Delete a key, or all keys of a namespace
    #[command(visible_aliases = ["delete", "rm", "remove"])]
    Del(values::DelArgs),
    /// Restore deleted and overwritten values
    #[command(visible_alias = "undel")]
    Undelete(undelete::UndeleteArgs),
    /// List deleted keys, and earlier values of a key
    History(history::HistoryArgs),
    /// Erase keys with their history on all machines, for good
    Erase(erase::EraseArgs),
    /// Hand over or delete a shared project, and manage its members
    Project(Sub<project::ProjectCommand>),
    /// Copy, list and delete files of any size
    Files(Sub<files::FilesCommand>),
    /// Keep folders in sync with files in the mesh
    Folder(Sub<synced_folder::FolderCommand>),
    /// Add to a counter
    #[command(visible_alias = "increment")]
    Incr(values::IncrArgs),
    /// Change and show a set
    Set(Sub<collections::SetCommand>),
    /// Change and show the fields of a map
    Map(Sub<collections::MapCommand>),
    /// Turn a flag on or off, and show it
    Flag(Sub<collections::FlagCommand>),
    /// Change, reorder and show a list
    List(Sub<list::ListCommand>),
    /// Edit, show and import text documents
    Doc(Sub<document::DocCommand>),
    /// Do any operation on any type of value
    Op(op::OpArgs),
    /// Print changes as they arrive
    Watch(watch::WatchArgs),
    /// Save keys to a file, while the mesh is in use
    Backup(backup::BackupKeysArgs),
    /// Restore a backup: everything, a namespace, or one key
    Restore(backup::RestoreKeysArgs),
    /// Create strong and claim namespaces; set lifetime and replication
    Namespace(Sub<namespace::NamespaceCommand>),
    /// Claim a key: the first value wins for good
    Claim(claim::ClaimArgs),
    /// Write a strong key if it has an expected value
    Cas(txn::CasArgs),
    /// Read and change several strong keys in one transaction
    Txn(txn::TxnArgs),
    /// Hold a lock, for example while a command runs
    Lock(lock::LockArgs),
    /// Elect a leader, for example to run a command on one node
    Elect(elect::ElectArgs),
    /// Queue jobs, and run them on any node
    Queue(Sub<queue::QueueCommand>),
    /// Run a command at set times, on one node of the mesh
    Schedule(schedule::ScheduleArgs),
    /// Run steps that survive crashes, and are undone if one fails
    #[command(visible_alias = "workflow")]
    Saga(Sub<saga::SagaCommand>),
    /// Supervise the command of a lock
    #[command(hide = true)]
    Keeper(keeper::KeeperArgs),
    /// Show and repair the group of voters; get sequence numbers and ids
    Strong(Sub<strong::StrongCommand>),
    /// Check, repair or encrypt the data folder of a stopped node
    Store(Sub<store::StoreCommand>),
    /// Print completions for a shell
    Completions(completions::CompletionsArgs),
    /// Test a merge function in any language
    Laws(laws::LawsArgs),
    /// Test whole meshes with faults in a simulator
    Sim(sim::SimArgs),
    /// Measure the speed of a mesh on this machine
    Bench(Sub<bench::BenchCommand>),
    /// Run a node for developing a web app, and print a first page
    Dev(dev::DevArgs),
    /// Run a mesh of six nodes through a crash, a split, a join and a leave
    Demo(demo::DemoArgs),
}

/// A command with subcommands.
#[derive(Debug, Args)]
pub(crate) struct Sub<T: Subcommand> {
    #[command(subcommand)]
    pub(crate) command: T,
}

const AFTER_HELP: &str = "\
First steps:
  meshwork init --mesh home        on the first machine
  meshwork up                      leave it running, and use another terminal
  meshwork invite                  prints a ticket
  meshwork join meshwork:AbC...    on the second machine; then `meshwork up` there
  meshwork put notes/today 'tea'   on one machine
  meshwork get notes/today         on the other

Exit codes:
  0  done
  1  failed, for example because of a disk or a file
  2  wrong command, option or argument
  3  the node is not running
  4  not found
  5  unavailable: too few nodes answered in time
  6  refused: wrong type or unexpected value, a limit, or a used ticket
  7  this node left the mesh or was removed: it needs a new ticket
  8  unknown: the disk failed during the write; read the key before you write again
  9  incomplete: the backup, copy or erasure was made, but lacks the parts that are listed
 10  the adapter of `laws` does not start, or cannot be tested

`lock` and `elect` exit with the code of the command that they run.";
