//! The functions of `include/meshwork_leaf.h`.

mod errors;
mod files;
mod handle;
mod jobs;
mod json;
mod lent;
mod merges;
mod open;
mod status;
mod values;
mod watch;
