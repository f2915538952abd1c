//! The start of the program that `.ci/api` writes. The program is type-checked and never runs.
#![allow(unused, deprecated, irrefutable_let_patterns)]
#![warn(unused_must_use)]
#![recursion_limit = "256"]

fn main() {}

/// Passes an argument to a parameter of exactly its type. A parameter that became generic is an
/// error, as it is for a caller that passes `text.parse()?`.
const fn arg<T, U: Exactly<T>>(_: T) -> U {
    loop {}
}

trait Exactly<T> {}
impl<T> Exactly<T> for T {}
// The second implementation keeps the compiler from inferring `U` from `T`.
impl<T> Exactly<T> for [T; 0] {}

/// Stands for an argument of a type without a public name.
const fn any<T>() -> T {
    loop {}
}

/// `let _: [T; 0] = type_of(field)` asserts the type of a field, without coercion.
fn type_of<T>(_: &T) -> [T; 0] {
    []
}

fn send(_: impl Send) {}

/// A call warns of the unused result. A warning without an error marks a stale exception, whereas
/// an exception that needs another feature prints neither.
#[must_use]
const fn exception_is_checked() -> bool {
    true
}
