//! The operations of an operator: diagnosis, roles, mirrors and settings of namespaces.

pub(crate) mod doctor;
pub(crate) mod erasures;
pub(crate) mod keeping;
pub(crate) mod link_rates;
mod member_lists;
pub(crate) mod mesh_keys;
pub(crate) mod namespace_settings;
pub(crate) mod neighbours;
pub(crate) mod old_members;
pub(crate) mod patterns;
mod prefix_mirrors;
pub(crate) mod renewals;
pub(crate) mod roles;
pub(crate) mod rollback;
pub(crate) mod room;
pub(crate) mod schemas;
pub(crate) mod zones;
