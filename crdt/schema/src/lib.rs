//! JSON Schema 2020-12 for records, with the keywords that survive any merge of valid writes.
//!
//! Objects merge field by field, so a rule must concern a single field. Texts, numbers and the
//! elements of an array are written whole, and take further rules.
//!
//! # Examples
//! ```
//! use meshwork_schema::Schema;
//!
//! let schema = Schema::parse(r#"{"properties": {"price": {"minimum": 0}}}"#)?;
//! let misfit = schema.check(br#"{"price": -1}"#).unwrap_err();
//! assert_eq!((&*misfit.field, &*misfit.rule), ("price", "minimum"));
//! # Ok::<(), meshwork_schema::InvalidSchema>(())
//! ```

// In reading order: the rules for a value, their source, and the verdict on a write.
mod rules;

mod compile;
mod keywords;
mod merging;
mod source;

mod automaton;
mod formats;
mod pattern;

mod check;
mod judge;

mod json;

pub use compile::{InvalidSchema, Schema};
pub use judge::RecordWriter;
pub use rules::Misfit;
