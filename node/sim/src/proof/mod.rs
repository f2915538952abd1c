//! Seeded runs of whole meshes under load and faults, and the checks of all promises.

mod act;
mod asleep;
mod bulk;
mod claims;
mod clients;
mod customers;
mod expiring;
mod fault;
mod files;
mod fire;
#[cfg(feature = "planted")]
mod hunt;
mod isolated;
mod jobs;
mod keeping;
mod leaves;
mod linked;
mod long_life;
mod names;
mod providers;
mod recovery;
mod removal;
mod run;
mod sagas;
mod schedule;
mod shrink;
mod sites;
mod stalled;
mod tokens;
mod transfers;

pub(crate) use act::Act;
pub use bulk::{BulkJob, BulkWork};
pub use customers::{run_customers, start_with_gateways};
pub use fault::Fault;
pub use files::household::run_household;
pub use files::tiers::run_tiers;
#[cfg(feature = "planted")]
pub use hunt::{Caught, Hunt, hunt};
pub(crate) use leaves::has_reused_dots;
pub use linked::LinkedPlan;
pub use providers::{count_directory_frames, run_providers};
pub use run::{Keep, Outcome, Plan};
pub use schedule::{FaultKind, Planned, UnknownFault, schedule};
pub use shrink::Shrunken;
pub use sites::{knows_limits, lift_limits, run_sites, start_with_tills};
