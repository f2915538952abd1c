//! The verdict on a write. An update carries copies of the fields that it has not written, so the
//! verdict compares the merged record with the one before.

use std::collections::BTreeMap;

use meshwork_crdt::internals::{canonical_json, merged_sets, writes_field};
use meshwork_crdt::{Kind, Object};

use crate::check::Version;
use crate::compile::Schema;
use crate::json::{fields, quoted, values_at};
use crate::rules::{Misfit, ROOT, no_record};

/// The author of a write, as the rules `x-creator` and `x-role` see it.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub enum RecordWriter<'a> {
    /// An administrator has every role, and may name any creator.
    Administrator,
    /// A user, token or device.
    Client {
        /// The value for fields with `x-creator`.
        user: Option<&'a str>,
        /// The roles for this key.
        roles: &'a [String],
    },
}

#[derive(Clone, Debug)]
pub(crate) struct FieldGuard {
    pub(crate) path: Vec<String>,
    pub(crate) guard: Guard,
}

#[derive(Clone, Debug)]
pub(crate) enum Guard {
    Immutable,
    Creator,
    Roles {
        names: Vec<String>,
        default: Option<String>,
    },
}

impl Guard {
    /// Returns the memory for a copy.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::Roles { names, default } => {
                names.iter().chain(default).map(|it| it.len() + 1).sum()
            }
            Self::Immutable | Self::Creator => 0,
        }
    }
}

impl Schema {
    /// Checks all fields of a record.
    ///
    /// # Errors
    /// The first rule that the record breaks.
    pub fn check(&self, record: &[u8]) -> Result<(), Misfit> {
        self.rules.check(record_in(record)?, &[], Version::Shown)
    }

    /// Checks one field of a record, given in JSON, without regard to missing fields.
    ///
    /// # Errors
    /// The first rule that the field breaks.
    pub fn check_field(&self, name: &str, json: &str) -> Result<(), Misfit> {
        let record = format!("{{{}:{json}}}", quoted(name));
        self.rules.check(&record, &[], Version::Rival)
    }

    /// Returns the outermost fields that the schema names, and whether a record needs each.
    pub fn fields(&self) -> BTreeMap<&str, bool> {
        let mut fields = BTreeMap::new();
        for id in self.rules.with_parts(vec![ROOT]) {
            for (name, property) in &self.rules[id].properties {
                *fields.entry(name.as_str()).or_default() |= property.required.is_some();
            }
        }
        fields
    }

    /// Checks the value of a key, with its concurrent versions. A deleted key fits.
    ///
    /// # Errors
    /// The first rule that the value breaks.
    pub fn check_stored(&self, object: &Object) -> Result<(), Misfit> {
        check_kinds(object)?;
        self.check_versions(&[], &versions(object), |_| true)
    }

    /// Judges the fields that a delta changes in an object.
    ///
    /// # Errors
    /// The first rule that the write breaks.
    pub fn judge(
        &self,
        before: &Object,
        delta: &Object,
        writer: RecordWriter<'_>,
    ) -> Result<(), Misfit> {
        check_kinds(delta)?;
        let is_put = delta.as_map().is_none();
        let puts = || {
            delta
                .as_register()
                .filter(|_| is_put)
                .into_iter()
                .flat_map(|it| it.siblings())
                .map(|it| it.2)
        };
        let is_guarded = self.is_guarded(writer);
        if is_put
            && !is_guarded
            && before.as_map().is_none()
            && puts().all(|it| self.check(it).is_ok())
        {
            return Ok(());
        }
        let mut after = before.clone();
        after.join(delta);
        let (old, new) = (versions(before), versions(&after));
        let is_written = |name: &str| delta.has_value() && (is_put || writes_field(delta, name));
        puts().try_for_each(|it| self.check_shown(&old, it))?;
        self.check_versions(&old, &new, is_written)?;
        self.check_sets(delta)?;
        self.check_guards(&old, &new, writer, is_written)
    }

    /// Judges a write that replaces a whole value without a merge, such as that of a strong key.
    ///
    /// # Errors
    /// The first rule that the write breaks.
    pub fn judge_value(
        &self,
        before: Option<&[u8]>,
        value: &[u8],
        writer: RecordWriter<'_>,
    ) -> Result<(), Misfit> {
        let (old, new) = (Vec::from_iter(before.map(Vec::from)), [value.into()]);
        self.check_shown(&old, value)?;
        self.check_guards(&old, &new, writer, |_| true)
    }

    /// Checks the parts of a record that differ from the version that was shown before.
    fn check_shown(&self, old: &[Vec<u8>], record: &[u8]) -> Result<(), Misfit> {
        match old.first() {
            Some(same) if same == record => Ok(()),
            old => self.rules.check(
                record_in(record)?,
                old.and_then(|it| record_in(it).ok()).as_slice(),
                Version::Shown,
            ),
        }
    }

    /// Whether the verdict on a valid value of this writer depends on the value before.
    pub fn is_guarded(&self, writer: RecordWriter<'_>) -> bool {
        self.guards.iter().any(|it| !it.exempts(writer))
    }

    /// Checks the shown version, and the written fields of the others. A copy of a replaced value
    /// can return as a conflict, which is no write of its field.
    fn check_versions(
        &self,
        old: &[Vec<u8>],
        new: &[Vec<u8>],
        is_written: impl Fn(&str) -> bool,
    ) -> Result<(), Misfit> {
        new.first().map_or(Ok(()), |it| self.check_shown(old, it))?;
        for rival in new.iter().skip(1).filter(|it| !old.contains(it)) {
            let all = fields(record_in(rival)?).ok_or_else(no_record)?;
            let written = all
                .iter()
                .filter(|it| is_written(&it.0))
                .map(|(name, value)| format!("{}:{value}", quoted(name)));
            self.rules.check(
                &format!("{{{}}}", Vec::from_iter(written).join(",")),
                &records_in(old),
                Version::Rival,
            )?;
        }
        Ok(())
    }

    fn check_sets(&self, delta: &Object) -> Result<(), Misfit> {
        if !self.has_whole_arrays {
            return Ok(());
        }
        for set in merged_sets(delta)
            .iter()
            .filter(|it| it.first().is_some_and(|name| writes_field(delta, name)))
        {
            if let Some(rule) = self.rules.rule_against_set(set) {
                return Err(
                    Misfit::new(rule, "be written whole, and not as a set").within(&set.join("."))
                );
            }
        }
        Ok(())
    }

    fn check_guards(
        &self,
        old: &[Vec<u8>],
        new: &[Vec<u8>],
        writer: RecordWriter<'_>,
        is_written: impl Fn(&str) -> bool,
    ) -> Result<(), Misfit> {
        let (old, new) = (records_in(old), records_in(new));
        for field in self
            .guards
            .iter()
            .filter(|it| !new.is_empty() && !it.exempts(writer))
        {
            let [had, has] =
                [&old, &new].map(|all| Vec::from_iter(all.iter().map(|it| field.values_in(it))));
            let holds = match old.first() {
                None => has.iter().all(|it| field.may_create(it, writer)),
                Some(_) => {
                    had.first() == has.first()
                        && (has.iter().all(|it| had.contains(it))
                            || !field.path.iter().take(1).any(|it| is_written(it)))
                }
            };
            let name = || field.path.join(".");
            let is_broken = |it: &&str| {
                self.check(it.as_bytes())
                    .is_err_and(|it| it.field == name())
            };
            let is_repair =
                || matches!(writer, RecordWriter::Administrator) && old.iter().any(is_broken);
            if !holds && !is_repair() {
                return Err(field.misfit().within(&name()));
            }
        }
        Ok(())
    }
}

impl FieldGuard {
    fn exempts(&self, writer: RecordWriter<'_>) -> bool {
        match (&self.guard, writer) {
            (Guard::Immutable, _) | (Guard::Creator, RecordWriter::Client { .. }) => false,
            (_, RecordWriter::Administrator) => true,
            (Guard::Roles { names, .. }, RecordWriter::Client { roles, .. }) => {
                roles.iter().any(|it| names.contains(it))
            }
        }
    }

    /// The default of a field counts as its absence, so that any writer can create the record.
    fn values_in(&self, record: &str) -> Vec<String> {
        let values = values_at(record, &self.path);
        match &self.guard {
            Guard::Roles { default, .. } if values == default.as_slice() => Vec::new(),
            Guard::Roles { .. } | Guard::Immutable | Guard::Creator => values,
        }
    }

    fn may_create(&self, values: &[String], writer: RecordWriter<'_>) -> bool {
        match (&self.guard, writer) {
            (Guard::Immutable, _) | (_, RecordWriter::Administrator) => true,
            (Guard::Roles { .. }, _) => values.is_empty(),
            (Guard::Creator, RecordWriter::Client { user, .. }) => {
                user.is_some_and(|it| values == [canonical_json(&quoted(it))])
            }
        }
    }

    fn misfit(&self) -> Misfit {
        match &self.guard {
            Guard::Immutable => Misfit::new(
                "x-immutable",
                "keep the value from the creation of the record",
            ),
            Guard::Creator => Misfit::new("x-creator", "name the user that creates the record"),
            Guard::Roles { names, .. } => Misfit::new(
                "x-role",
                &format!("be changed only by the role {}", names.join(" or ")),
            ),
        }
    }
}

fn check_kinds(object: &Object) -> Result<(), Misfit> {
    let is_record = object
        .shown_values()
        .all(|it| matches!(it.kind(), Kind::Register | Kind::Expiry));
    is_record.then_some(()).ok_or_else(no_record)
}

/// Returns the concurrent versions of a register, the shown one first.
fn versions(object: &Object) -> Vec<Vec<u8>> {
    object.record_versions().unwrap_or_else(|| {
        let latest = object.as_register().and_then(|it| it.latest());
        let all = object
            .as_register()
            .into_iter()
            .flat_map(|it| it.siblings());
        latest
            .into_iter()
            .chain(all.map(|it| it.2).filter(|it| Some(*it) != latest))
            .cloned()
            .collect()
    })
}

fn record_in(bytes: &[u8]) -> Result<&str, Misfit> {
    let text = str::from_utf8(bytes)
        .unwrap_or_default()
        .trim_start_matches('\u{feff}');
    Some(text.trim_start_matches([' ', '\t', '\n', '\r']))
        .filter(|it| it.starts_with('{'))
        .ok_or_else(no_record)
}

fn records_in(versions: &[Vec<u8>]) -> Vec<&str> {
    versions
        .iter()
        .filter_map(|it| record_in(it).ok())
        .collect()
}
