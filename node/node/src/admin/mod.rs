//! The operations of an operator: diagnosis, roles, mirrors and settings of namespaces.

pub(crate) mod doctor;
pub(crate) mod keeping;
pub(crate) mod namespace_settings;
pub(crate) mod roles;
