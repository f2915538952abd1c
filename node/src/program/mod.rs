//! The program: parses its arguments, and runs the command.

mod aliases;
mod args;
mod help;
mod hint;
#[cfg(test)]
mod reference;
mod tilde;
mod unknown;

use std::process::ExitCode;

use clap::{CommandFactory, FromArgMatches};

use self::args::{Cli, Command};
use crate::cli::exit::Failure;
use crate::cli::{
    backup, claim, collections, completions, connect, dev, doctor, document, elect, erase, files,
    folder, history, keep, keeper, laws, leave, leaves, link, list, lock, log, ls, members, mesh,
    mesh_key, namespace, op, open, output, project, query, queue, quota, receipts, saga, schedule,
    schema, service, setup, sim, status, store, strong, synced_folder, token, txn, undelete, up,
    update, values, view, watch,
};
use crate::{bench, demo};

/// Parses the arguments, runs the command, and returns the exit code.
pub(crate) fn run() -> ExitCode {
    if !args::COMMIT.is_empty() {
        meshwork_server::internals::COMMIT.get_or_init(|| args::COMMIT);
    }
    let carried_out = match parse().inspect(|cli| raise_limits(&cli.command)) {
        Ok(cli) => carry_out(&cli).map_err(|mut failure| {
            let dir = cli.dir.as_deref().filter(|_| !is_folder_set());
            if let (Some(hint), Some(dir)) = (&mut failure.hint, dir) {
                *hint = hint::with_folder(hint, dir);
            }
            failure
        }),
        Err(error) => Err(unknown::instead(&error).unwrap_or_else(|| error.exit())),
    };
    match carried_out {
        Ok(code) => code,
        Err(failure) => {
            output::failure(&failure);
            failure.exit.into()
        }
    }
}

/// Raises the limit of open files for a command that runs a node or opens its store. The other
/// commands keep it, because a user's program would inherit it, and `select` fails beyond 1,024.
fn raise_limits(command: &Command) {
    use Command::{Bench, Demo, Dev, Init, Join, Restore, Store, Up};

    if let Up(_) | Dev(_) | Demo(_) | Bench(_) | Init(_) | Join(_) | Restore(_) | Store(_) = command
    {
        meshwork::internals::platform::raise_descriptor_limit();
    }
}

/// Whether the environment names the data folder. Later commands then find it without `--dir`.
fn is_folder_set() -> bool {
    std::env::var_os("MESHWORK_DIR").is_some()
}

fn parse() -> Result<Cli, clap::Error> {
    let mut program = help::complete(tilde::complete(aliases::complete(Cli::command())));
    let typed = program.try_get_matches_from_mut(std::env::args_os())?;
    Cli::from_arg_matches(&typed).map_err(|error| error.format(&mut program))
}

fn carry_out(cli: &Cli) -> Result<ExitCode, Failure> {
    let folder = folder::choose(cli.dir.as_deref())?;
    match &cli.command {
        Command::Init(args) => setup::init(&folder, args),
        Command::Join(args) => setup::join(&folder, args),
        Command::Up(args) => {
            // The parser of the arguments has freed its definitions of all commands.
            crate::purge_freed_memory();
            up::run(&folder, args)
        }
        Command::Service(args) => service::run(&folder, &args.command),
        Command::Invite(args) => mesh::invite(&folder, args),
        Command::Leave(args) => leave::run(&folder, args),
        Command::Leaves(args) => leaves::run(&folder, args),
        Command::Status(args) => status::run(&folder, args),
        Command::Open(args) => open::run(&folder, args),
        Command::Members(args) => members::run(&folder, args),
        Command::MeshKey(args) => mesh_key::run(&folder, args),
        Command::Connect(args) => connect::run(&folder, args),
        Command::Doctor(args) => doctor::run(&folder, args),
        Command::Put(args) => values::put(&folder, args),
        Command::Update(args) => update::run(&folder, args),
        Command::Get(args) => values::get(&folder, args),
        Command::Ls(args) => ls::run(&folder, args),
        Command::Where(args) => receipts::locate(&folder, args),
        Command::Keep(args) => keep::run(&folder, args),
        Command::Query(args) => query::run(&folder, args),
        Command::View(args) => view::run(&folder, &args.command),
        Command::Log(args) => log::run(&folder, &args.command),
        Command::Link(args) => link::run(&folder, args),
        Command::Token(args) => token::run(&folder, &args.command),
        Command::Sync(args) => receipts::sync(&folder, args),
        Command::Del(args) => values::delete(&folder, args),
        Command::Undelete(args) => undelete::run(&folder, args),
        Command::Project(args) => project::run(&folder, &args.command),
        Command::Schema(sub) => schema::run(&folder, &sub.command),
        Command::Quota(sub) => quota::run(&folder, &sub.command),
        Command::Usage(args) => quota::usage(&folder, args),
        Command::Erase(args) => erase::run(&folder, args),
        Command::History(args) => history::run(&folder, args),
        Command::Files(args) => files::run(&folder, &args.command),
        Command::Folder(args) => synced_folder::run(&folder, &args.command),
        Command::Incr(args) => values::increment(&folder, args),
        Command::Op(args) => op::run(&folder, args),
        Command::Set(args) => collections::set(&folder, &args.command),
        Command::Map(args) => collections::map(&folder, &args.command),
        Command::Flag(args) => collections::flag(&folder, &args.command),
        Command::List(args) => list::run(&folder, &args.command),
        Command::Doc(args) => document::run(&folder, &args.command),
        Command::Backup(args) => backup::save(&folder, args),
        Command::Restore(args) => backup::restore(&folder, args),
        Command::Watch(args) => watch::run(&folder, args),
        Command::Namespace(args) => namespace::run(&folder, &args.command),
        Command::Claim(args) => claim::run(&folder, args),
        Command::Cas(args) => txn::cas(&folder, args),
        Command::Txn(args) => txn::run(&folder, args),
        // These commands choose their exit codes themselves.
        Command::Keeper(args) => return keeper::run(args),
        Command::Laws(args) => return Ok(laws::run(args)),
        Command::Lock(args) => return lock::run(&folder, args),
        Command::Elect(args) => return elect::run(&folder, args),
        Command::Queue(args) => return queue::run(&folder, &args.command),
        Command::Saga(args) => return saga::run(&folder, &args.command),
        Command::Schedule(args) => return schedule::run(&folder, args),
        Command::Strong(args) => strong::run(&folder, &args.command),
        Command::Store(args) => store::run(&folder, &args.command),
        Command::Completions(args) => completions::run(args, aliases::complete(Cli::command())),
        Command::Sim(args) => sim::run(args),
        Command::Bench(args) => bench::run(&args.command),
        Command::Dev(args) => dev::run(cli.dir.as_deref(), args),
        Command::Demo(args) => demo::run(args),
    }?;
    Ok(ExitCode::SUCCESS)
}
