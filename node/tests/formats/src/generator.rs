//! Makes values of any type, as a deserializer that answers each question with a fixed value.
//!
//! A list of values that is written by hand would miss the next new variant.

use std::any::type_name;
use std::collections::{BTreeSet, VecDeque};

use serde::de::value::Error;
use serde::de::{
    DeserializeSeed, EnumAccess, Error as _, IntoDeserializer, MapAccess, SeqAccess, VariantAccess,
    Visitor,
};
use serde::{Deserialize, Deserializer};

/// A value follows from its choices: the indexes of its variants, texts and bytes, in their order.
#[derive(Debug, Default)]
pub(crate) struct Generator {
    /// The choices of the present value. Those beyond the end are 0.
    choices: Vec<usize>,
    used: usize,
    /// The choices that lead to further variants.
    waiting: VecDeque<Vec<usize>>,
    /// The enums with variants that are made or waiting.
    enums: BTreeSet<&'static str>,
    /// The variants around the present place in a value.
    open_variants: BTreeSet<(&'static str, usize)>,
    /// The names in earlier labels, which later labels omit.
    named: BTreeSet<String>,
    label: Vec<String>,
    depth: usize,
}

/// A type that checks its text or its bytes gets the next candidate.
const TEXTS: &[&str] = &["text", "saga/run", "0000000000000001-0000000000000002"];
/// These include an empty context and an empty object of `meshwork-crdt`.
const BYTES: &[&[u8]] = &[
    b"bytes",
    &[1, 0],
    &[1, 0, 0, 0],
    &[7; 16],
    &[7; 32],
    &[7; 64],
];
/// Deeper collections and options are empty, so that a recursive type ends.
const DEPTH_MAX: usize = 16;

impl Generator {
    /// Returns values with labels, which list the names of their fields and variants.
    pub(crate) fn values<T: Deserialize<'static>>(&mut self) -> Vec<(String, T)> {
        let mut values = Vec::new();
        self.waiting.push_back(Vec::new());

        while let Some(choices) = self.waiting.pop_front() {
            self.choices = choices;
            let value = self.accepted_value();
            values.push((std::mem::take(&mut self.label).join(" "), value));
        }
        values
    }

    fn accepted_value<T: Deserialize<'static>>(&mut self) -> T {
        loop {
            self.used = 0;
            let error = match T::deserialize(&mut *self) {
                Ok(value) => return value,
                Err(error) => error,
            };

            match self.choices.last_mut() {
                Some(last) if *last < BYTES.len() => *last += 1,
                _ => panic!(
                    "{} accepts no value after {:?} ({error}): add a candidate to the generator",
                    type_name::<T>(),
                    self.label
                ),
            }
        }
    }

    fn choose<T: Copy>(&mut self, candidates: &[T]) -> Result<(usize, T), Error> {
        let index = self.choices.get(self.used).copied().unwrap_or(0);
        if self.used == self.choices.len() {
            self.choices.push(index);
        }
        self.used += 1;

        let chosen = candidates.get(index).map(|it| (index, *it));
        chosen.ok_or_else(|| Error::custom("no candidate is left"))
    }

    fn name(&mut self, name: String) {
        if self.named.insert(name.clone()) {
            self.label.push(name);
        }
    }

    fn collection_len(&self) -> usize {
        usize::from(self.depth < DEPTH_MAX)
    }
}

macro_rules! fixed_values {
    ($($question:ident => $answer:ident($($value:expr)?),)*) => {$(
        fn $question<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
            visitor.$answer($($value)?)
        }
    )*};
}

impl Deserializer<'static> for &mut Generator {
    type Error = Error;

    // Each type has another value, so that a changed type changes the bytes.
    fixed_values! {
        deserialize_any => visit_unit(),
        deserialize_bool => visit_bool(true),
        deserialize_u8 => visit_u8(8),
        deserialize_u16 => visit_u16(160),
        deserialize_u32 => visit_u32(3_200),
        deserialize_u64 => visit_u64(64_000),
        deserialize_u128 => visit_u128(128_000),
        deserialize_i8 => visit_i8(-8),
        deserialize_i16 => visit_i16(-160),
        deserialize_i32 => visit_i32(-3_200),
        deserialize_i64 => visit_i64(-64_000),
        deserialize_i128 => visit_i128(-128_000),
        deserialize_f32 => visit_f32(3.25),
        deserialize_f64 => visit_f64(6.5),
        deserialize_char => visit_char('c'),
    }

    serde::forward_to_deserialize_any! { <V: Visitor<'static>> unit unit_struct identifier ignored_any }

    fn is_human_readable(&self) -> bool {
        false
    }

    fn deserialize_str<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_str(self.choose(TEXTS)?.1)
    }

    fn deserialize_string<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_str(visitor)
    }

    fn deserialize_bytes<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_borrowed_bytes(self.choose(BYTES)?.1)
    }

    fn deserialize_byte_buf<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        self.deserialize_bytes(visitor)
    }

    fn deserialize_option<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        match self.collection_len() {
            0 => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_seq<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        let len = self.collection_len();
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_map<V: Visitor<'static>>(self, visitor: V) -> Result<V::Value, Error> {
        visitor.visit_map(Elements {
            left: self.collection_len(),
            generator: self,
        })
    }

    fn deserialize_tuple<V: Visitor<'static>>(
        self,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_seq(Elements {
            left: len,
            generator: self,
        })
    }

    fn deserialize_newtype_struct<V: Visitor<'static>>(
        self,
        _: &str,
        visitor: V,
    ) -> Result<V::Value, Error> {
        visitor.visit_newtype_struct(self)
    }

    fn deserialize_tuple_struct<V: Visitor<'static>>(
        self,
        _: &str,
        len: usize,
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.deserialize_tuple(len, visitor)
    }

    fn deserialize_struct<V: Visitor<'static>>(
        self,
        name: &str,
        fields: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.name(format!("{name}{{{}}}", fields.join(",")));
        self.deserialize_tuple(fields.len(), visitor)
    }

    fn deserialize_enum<V: Visitor<'static>>(
        self,
        name: &str,
        variants: &[&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        if self.enums.insert(type_name::<V::Value>()) {
            for other in 1..variants.len() {
                let before = self.choices.iter().take(self.used).copied();
                self.waiting.push_back(before.chain([other]).collect());
            }
        }

        // A variant may contain its own type, so the inner value has to be another variant.
        let (index, variant) = self.choose(variants)?;
        let this = (type_name::<V::Value>(), index);
        if !self.open_variants.insert(this) {
            return Err(Error::custom("the variant contains itself"));
        }

        self.name(format!("{name}::{variant}"));
        let value = visitor.visit_enum(Variant {
            index,
            generator: self,
        });
        self.open_variants.remove(&this);
        value
    }
}

/// The fields of a struct, or the elements of a collection.
struct Elements<'a> {
    left: usize,
    generator: &'a mut Generator,
}

impl SeqAccess<'static> for Elements<'_> {
    type Error = Error;

    fn next_element_seed<S: DeserializeSeed<'static>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        if self.left == 0 {
            return Ok(None);
        }
        self.left -= 1;
        self.next_value_seed(seed).map(Some)
    }
}

impl MapAccess<'static> for Elements<'_> {
    type Error = Error;

    fn next_key_seed<S: DeserializeSeed<'static>>(
        &mut self,
        seed: S,
    ) -> Result<Option<S::Value>, Error> {
        self.next_element_seed(seed)
    }

    fn next_value_seed<S: DeserializeSeed<'static>>(&mut self, seed: S) -> Result<S::Value, Error> {
        self.generator.depth += 1;
        let value = seed.deserialize(&mut *self.generator);
        self.generator.depth -= 1;
        value
    }
}

struct Variant<'a> {
    index: usize,
    generator: &'a mut Generator,
}

impl EnumAccess<'static> for Variant<'_> {
    type Error = Error;
    type Variant = Self;

    fn variant_seed<S: DeserializeSeed<'static>>(self, seed: S) -> Result<(S::Value, Self), Error> {
        seed.deserialize(self.index.into_deserializer())
            .map(|it| (it, self))
    }
}

impl VariantAccess<'static> for Variant<'_> {
    type Error = Error;

    fn unit_variant(self) -> Result<(), Error> {
        Ok(())
    }

    fn newtype_variant_seed<S: DeserializeSeed<'static>>(self, seed: S) -> Result<S::Value, Error> {
        seed.deserialize(self.generator)
    }

    fn tuple_variant<V: Visitor<'static>>(self, len: usize, visitor: V) -> Result<V::Value, Error> {
        self.generator.deserialize_tuple(len, visitor)
    }

    fn struct_variant<V: Visitor<'static>>(
        self,
        fields: &'static [&str],
        visitor: V,
    ) -> Result<V::Value, Error> {
        self.generator.deserialize_struct("", fields, visitor)
    }
}
