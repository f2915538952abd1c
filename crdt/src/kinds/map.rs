//! Maps of values.

use alloc::vec::Vec;

use crate::kinds::{Operated, Operation, len_of_store, shape_of_store};
use crate::wire::{StoreReader, StoreWriter, Wire};
use crate::{ApplyOp, DecodeObject, DotMap, Edit, Hlc, Kind, Merges, Op, Stamp, Value};

/// A map from names to values of any kind, including maps.
///
/// Writing to a field wins over removing it concurrently. Name and kind together identify a field,
/// so both values stay if a field is created concurrently with two kinds. Removing a field resets
/// the part of its value that the removal has seen.
///
/// Reading and writing a field take `O(log fields)` time in addition to the time for its value. The
/// delta contains only this field. A field takes two bytes in addition to its name and value.
///
/// Source: Almeida, Shoker, Baquero, "Delta state replicated data types" (2018), after the maps of
/// Riak (Brown, Cribbs, Meiklejohn, Elliott, "Riak DT map: a composable, convergent replicated
/// dictionary", 2014).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OrMap(pub(crate) DotMap<(Kind, Vec<u8>), Value>);

impl OrMap {
    /// Returns the value of a field.
    #[must_use]
    pub fn get(&self, kind: Kind, name: &[u8]) -> Option<&Value> {
        self.0.get(&(kind, name.to_vec()))
    }

    /// Returns the fields, ordered by kind and then by name.
    pub fn fields(&self) -> impl Iterator<Item = (Kind, &[u8], &Value)> + '_ {
        self.0
            .iter()
            .map(|((kind, name), value)| (*kind, name.as_slice(), value))
    }

    /// Returns the latest timestamp in any field.
    #[must_use]
    pub fn hlc_max(&self) -> Option<Hlc> {
        self.0.iter().filter_map(|(_, value)| value.hlc_max()).max()
    }

    /// Changes the value of a field, and creates the field if necessary.
    ///
    /// # Errors
    /// The errors of [`Value::edit`].
    pub fn edit(
        &self,
        field: (Kind, &[u8]),
        stamp: &Stamp,
        op: &Op,
        merges: &Merges,
    ) -> Result<Edit<Self>, ApplyOp> {
        let key = (field.0, field.1.to_vec());
        let edit = match self.0.get(&key) {
            Some(value) => value.edit(stamp, op, merges)?,
            None => Value::new(field.0).edit(stamp, op, merges)?,
        };
        Ok(edit.map(|value| Self(DotMap::of(key, value))))
    }

    /// Removes a field.
    ///
    /// Concurrent writes to it survive.
    #[must_use]
    pub fn remove(&self, kind: Kind, name: &[u8]) -> Edit<Self> {
        match self.get(kind, name) {
            Some(seen) => Edit::over(Self::default(), seen),
            None => Edit::nothing(Self::default()),
        }
    }
}

len_of_store!(OrMap, "fields");
shape_of_store!(OrMap);

impl Wire for OrMap {
    fn write(&self, writer: &mut StoreWriter) {
        writer.writer.length(self.0.len());
        for ((kind, name), value) in self.0.iter() {
            kind.write(&mut writer.writer);
            writer.writer.string(name);
            value.write(writer);
        }
    }

    fn read(reader: &mut StoreReader<'_>, depth: usize) -> Result<Self, DecodeObject> {
        let entries = reader.some_entries(|reader| {
            let kind = Kind::read(&mut reader.reader)?;
            let name = reader.reader.key()?.to_vec();
            Ok(((kind, name), Value::read(reader, kind, depth + 1)?))
        })?;
        Ok(Self(DotMap::from_entries(entries)))
    }
}

impl Operated for OrMap {
    fn operate(&self, stamp: &Stamp, op: &Op, merges: &Merges) -> Operation<Self> {
        if let Op::Field { name, kind, op } = op {
            return Ok(Some(self.edit((*kind, name), stamp, op, merges)?));
        }
        if let Op::RemoveField { name, kind } = op {
            return Ok(Some(self.remove(*kind, name)));
        }
        Ok(None)
    }
}
