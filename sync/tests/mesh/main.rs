//! Tests of complete meshes of replication engines in virtual time. A seed determines a run
//! completely.
#![expect(
    clippy::wildcard_enum_match_arm,
    reason = "a test looks at what it is about"
)]

#[cfg(test)]
mod absence;
#[cfg(test)]
mod changes;
#[cfg(test)]
mod chaos;
#[cfg(test)]
mod claims;
#[cfg(test)]
mod clocks;
#[cfg(test)]
mod deferral;
#[cfg(test)]
mod disk;
mod distant_reads;
#[cfg(test)]
mod drafts;
#[cfg(test)]
mod early;
#[cfg(test)]
mod erasure;
#[cfg(test)]
mod expiry;
#[cfg(test)]
mod forgery;
#[cfg(test)]
mod forgetting;
#[cfg(test)]
mod full_disk;
#[cfg(test)]
mod gathered;
#[cfg(test)]
mod growth;
mod handoff;
#[cfg(test)]
mod history;
#[cfg(test)]
mod hostile;
#[cfg(test)]
mod isolated;
#[cfg(test)]
mod keeping;
#[cfg(test)]
mod last_copies;
#[cfg(test)]
mod leaf_writes;
#[cfg(test)]
mod load;
#[cfg(test)]
mod lost_batches;
#[cfg(test)]
mod moves;
#[cfg(test)]
mod names;
#[cfg(test)]
mod namespaces;
#[cfg(test)]
mod neighbours;
#[cfg(test)]
mod offline;
#[cfg(test)]
mod pace;
#[cfg(test)]
mod quotas;
#[cfg(test)]
mod renewals;
#[cfg(test)]
mod retention;
#[cfg(test)]
mod rights;
#[cfg(test)]
mod rollbacks;
#[cfg(test)]
mod seen;
#[cfg(test)]
mod sessions;
#[cfg(test)]
mod sim;
#[cfg(test)]
mod stand_ins;
#[cfg(test)]
mod thin_line;
mod tokens;
