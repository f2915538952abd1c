//! Additional fields in the metadata of a member, which older releases do not know.
//!
//! [`Meta`] is encoded by position, and a release that finds an additional value cannot read any of
//! it. New fields are therefore written as texts among the addresses: `~name=value;name=value`. A
//! release that does not know a name, or no such texts at all, ignores them, but stores, hashes and
//! forwards them unchanged.

use crate::{InvalidMeta, Meta};

/// The first character of a text with fields.
const MARK: char = '~';

impl Meta {
    /// The release that the member runs.
    ///
    /// Written since release 0.2.0.
    pub const RELEASE: &'static str = "release";
    /// The id of the store that the member replaces while its machine is down.
    ///
    /// Written since release 0.2.0.
    pub const INSTEAD_OF: &'static str = "instead";

    /// Marks a machine that has been running for a long time without a break.
    ///
    /// Written since release 0.2.0.
    pub const STEADY: &'static str = "steady";

    /// Marks a machine that runs on battery, and should be woken rarely.
    ///
    /// A machine on a metered network has this field too. The value names the reasons: `1` for the
    /// battery, `m` for the network.
    ///
    /// Written since release 0.2.0.
    pub const BATTERY: &'static str = "battery";

    /// Marks a member that can read the packs of long queues.
    ///
    /// Written since release 0.2.0.
    pub const PACKS: &'static str = "packs";

    /// The latest version of the protocol that the member speaks, in digits.
    ///
    /// Members that speak version 2 or lower omit it.
    pub const PROTOCOL: &'static str = "protocol";

    /// The namespaces that the member can query with SQL, as short hashes.
    pub const VIEWS: &'static str = "views";

    /// Marks a member with a disk that accepts no writes, as `full` or `failed`.
    pub const DISK: &'static str = "disk";

    /// The room that the member offers for the content of files, in MiB: 0 or a power of two.
    ///
    /// The word `full` follows if it can take no more. Members that do not look after the content
    /// of others omit the field.
    pub const ROOM: &'static str = "room";

    /// Returns the addresses at which the transport can reach the member, best first.
    pub fn places(&self) -> impl Iterator<Item = &String> {
        self.addresses.iter().filter(|text| !text.starts_with(MARK))
    }

    /// Replaces the addresses at which the transport can reach the member.
    ///
    /// Addresses that do not fit beside the fields are dropped.
    pub fn set_places(&mut self, places: impl IntoIterator<Item = String>) {
        let mut fields = core::mem::take(&mut self.addresses);
        fields.retain(|text| text.starts_with(MARK));
        let room = Self::ADDRESSES_MAX.saturating_sub(fields.len());
        self.addresses = places.into_iter().take(room).chain(fields).collect();
    }

    /// Returns the value of a field.
    #[must_use]
    pub fn field(&self, name: &str) -> Option<&str> {
        let mut fields = self.fields();
        fields.find_map(|(known, value)| (known == name).then_some(value))
    }

    /// Sets the value of a field.
    ///
    /// An empty value removes the field.
    ///
    /// # Errors
    /// [`InvalidMeta::Field`] if the name or value contains a character that separates fields.
    /// [`Meta::check`] checks all other limits.
    pub fn set_field(&mut self, name: &str, value: &str) -> Result<(), InvalidMeta> {
        if [name, value].concat().contains(['=', ';']) {
            return Err(InvalidMeta::Field);
        }
        let others = self.fields().filter(|(known, _)| *known != name);
        let new = (!value.is_empty()).then_some((name, value));
        let mut texts: Vec<String> = Vec::new();
        for (name, value) in others.chain(new) {
            let field = format!("{name}={value}");
            match texts.last_mut() {
                Some(text) if text.len() + 1 + field.len() <= Self::ADDRESS_BYTES_MAX => {
                    text.push(';');
                    text.push_str(&field);
                }
                _ => texts.push(format!("{MARK}{field}")),
            }
        }
        self.addresses.retain(|text| !text.starts_with(MARK));
        self.addresses
            .truncate(Self::ADDRESSES_MAX.saturating_sub(texts.len()));
        self.addresses.extend(texts);
        Ok(())
    }

    fn fields(&self) -> impl Iterator<Item = (&str, &str)> {
        let texts = self.addresses.iter();
        let texts = texts.filter_map(|text| text.strip_prefix(MARK));
        texts
            .flat_map(|text| text.split(';'))
            .filter_map(|field| field.split_once('='))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn meta() -> Meta {
        Meta {
            addresses: vec!["192.0.2.1:1".into(); Meta::ADDRESSES_MAX],
            weight: 1,
            ..Meta::default()
        }
    }

    #[test]
    fn fields_stand_beside_addresses_and_both_can_change() {
        let mut meta = meta();
        assert_eq!(meta.field(Meta::RELEASE), None);
        meta.set_field(Meta::RELEASE, "0.2.0").unwrap();
        meta.set_field("later", &"x".repeat(100)).unwrap();
        meta.set_field("more", &"y".repeat(100)).unwrap();
        meta.set_field(Meta::RELEASE, "0.3.0").unwrap();
        meta.check().unwrap();
        assert_eq!(meta.field(Meta::RELEASE), Some("0.3.0"));
        assert_eq!(meta.field("later").map(str::len), Some(100));
        assert_eq!(meta.places().count(), Meta::ADDRESSES_MAX - 2);
        meta.set_places(["192.0.2.2:2".to_owned()]);
        assert_eq!(meta.places().collect::<Vec<_>>(), ["192.0.2.2:2"]);
        assert_eq!(meta.field("more").map(str::len), Some(100));
        meta.set_field("more", "").unwrap();
        assert_eq!(meta.field("more"), None);
        assert_eq!(meta.set_field("a=b", "c"), Err(InvalidMeta::Field));
    }
}
