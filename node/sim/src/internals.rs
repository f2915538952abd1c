//! The parts of this layer that only higher layers use. They may change in any release.

pub use crate::access_line::AccessLine;
pub use crate::proof::{
    BulkJob, BulkWork, LinkedPlan, count_directory_frames, knows_limits, lift_limits,
    run_customers, run_household, run_providers, run_sites, run_tiers, start_with_gateways,
    start_with_tills,
};
