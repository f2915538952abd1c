//! The records of the projects that were [handed over](crate::project_owners), one for each.
#![allow(clippy::missing_errors_doc, missing_docs, reason = "internal")]

use crate::key::Prefix;
use crate::message::policy::Policy;
use crate::one_line::one_line;
use crate::policy::erasures::ErasureState;
use crate::policy::namespaces::OWNER_RECORD;
use crate::policy::settings::SetNamespace;
use crate::policy::{Administration, Policies};
use crate::project_owners::{ProjectOwners, creator_of};
use crate::terms::Terms;

/// A project was not handed over. Nothing has changed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RefuseHandover {
    #[error("the project and its new owner are not below the same prefix")]
    Names,
    #[error("{} is erased", one_line(.0))]
    Erased(String),
    #[error("members before release 0.4.0 know no handovers: upgrade them")]
    NeedsUpgrade,
    #[error("{GIVEN_MAX} projects of this creator were handed over already")]
    TooMany,
    #[error(transparent)]
    Setting(#[from] SetNamespace),
}

/// The records of one creator. They stay for good, and all users share their room.
const GIVEN_MAX: usize = 1_000;

pub fn project_owners(policies: &Policies) -> &ProjectOwners {
    policies.erasures().owners()
}

/// Gives a project to the user with this home, on all nodes. The home may be that of its creator.
pub fn hand_over(
    mut admin: Administration<'_>,
    project: &str,
    home: &str,
) -> Result<(), RefuseHandover> {
    let creator = creator_of(project, home).ok_or(RefuseHandover::Names)?;
    if project_owners(admin.policies)
        .home_of(project)
        .unwrap_or(creator)
        == home
    {
        return Ok(());
    }
    if !admin.io.peers.common.speaks(Terms::V7) {
        return Err(RefuseHandover::NeedsUpgrade);
    }

    // An erasure finds stored values only once, and a member that is still erasing deletes them.
    for path in [project, home] {
        let Prefix { namespace, name } = Prefix::parse(path).or(Err(RefuseHandover::Names))?;
        let erasures = admin.policies.erasures();
        if let Some(erased) = erasures.covering(&namespace, &name, ErasureState::Reopening) {
            return Err(RefuseHandover::Erased(erased.to_owned()));
        }
    }

    let hash = |text: &str| blake3::hash(text.as_bytes()).to_hex();
    let of_creator = format!("{OWNER_RECORD}{:.16}", hash(creator).as_str());
    let name = format!("{of_creator}{:.24}", hash(project).as_str());
    let namespaces = &admin.policies.namespaces;
    if !namespaces.contains(&name) && namespaces.named(&of_creator).count() >= GIVEN_MAX {
        return Err(RefuseHandover::TooMany);
    }

    admin.admit_settings(&name)?;
    let value = crate::records::encode(&(project, home));
    let known = admin.policies.policy(&name);
    let record = known.with(Policy::OWNER, admin.io.next_stamp(), value);
    admin.policies.say(name, record, admin.io);
    Ok(())
}
