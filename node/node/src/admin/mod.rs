//! The operations of an operator: diagnosis, roles, mirrors and settings of namespaces.

pub(crate) mod doctor;
mod erasures;
pub(crate) mod keeping;
pub(crate) mod namespace_settings;
mod prefix_mirrors;
pub(crate) mod roles;
