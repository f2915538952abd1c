//! The operations of an operator: diagnosis, roles, mirrors and settings of namespaces.

pub(crate) mod doctor;
mod erasures;
pub(crate) mod keeping;
mod link_rates;
pub(crate) mod namespace_settings;
mod prefix_mirrors;
pub(crate) mod roles;
mod zones;
