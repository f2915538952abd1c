//! Values that are stored as bytes.

/// Text or bytes: any type that converts into `Vec<u8>`.
///
/// Registers, sets and lists store bytes. [`Namespace::put`](crate::Namespace::put) and
/// [`Register::put_json`](crate::Register::put_json) store numbers and types of the application as
/// JSON.
#[diagnostic::on_unimplemented(
    message = "`{Self}` is neither text nor bytes",
    label = "expected text or bytes",
    note = "`namespace.put(name, &value)` and `register.put_json(&value)` write anything that `serde` can serialize",
    note = "elements of sets and lists are text or bytes: `value.to_string()`"
)]
pub trait ValueBytes: Into<Vec<u8>> {}

#[diagnostic::do_not_recommend]
impl<T: Into<Vec<u8>>> ValueBytes for T {}
