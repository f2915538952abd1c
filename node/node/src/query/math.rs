//! The [mathematical functions](https://sqlite.org/lang_mathfunc.html) of SQLite.
//!
//! The bundled SQLite has them only with a flag in the environment of the build, which a library
//! cannot set for the programs that embed it.

use rusqlite::Connection;
use rusqlite::functions::{Context, FunctionFlags};

use super::cell::{Cell, CellContent};

/// The flags of a function that depends only on its arguments.
pub(super) const PURE: FunctionFlags =
    FunctionFlags::SQLITE_UTF8.union(FunctionFlags::SQLITE_DETERMINISTIC);

type OfOneNumber = (&'static str, fn(f64) -> f64);
type OfTwoNumbers = (&'static str, fn(f64, f64) -> f64);

/// The functions that leave an integer as it is.
const ROUNDING: [OfOneNumber; 4] = [
    ("ceil", f64::ceil),
    ("ceiling", f64::ceil),
    ("floor", f64::floor),
    ("trunc", f64::trunc),
];
const OF_ONE: [OfOneNumber; 20] = [
    ("acos", f64::acos),
    ("acosh", f64::acosh),
    ("asin", f64::asin),
    // `f64::asinh` calls `hypot`, with which the program would need glibc 2.35.
    ("asinh", libm::asinh),
    ("atan", f64::atan),
    ("atanh", f64::atanh),
    ("cos", f64::cos),
    ("cosh", f64::cosh),
    ("degrees", f64::to_degrees),
    ("exp", f64::exp),
    ("ln", |x| positive(x).ln()),
    ("log", |x| positive(x).log10()),
    ("log10", |x| positive(x).log10()),
    ("log2", |x| positive(x).log2()),
    ("radians", f64::to_radians),
    ("sin", f64::sin),
    ("sinh", f64::sinh),
    ("sqrt", f64::sqrt),
    ("tan", f64::tan),
    ("tanh", f64::tanh),
];
const OF_TWO: [OfTwoNumbers; 5] = [
    ("atan2", f64::atan2),
    ("log", |base, x| positive(x).ln() / positive(base.ln())),
    ("mod", |x, y| x % y),
    ("pow", f64::powf),
    ("power", f64::powf),
];

/// Adds the functions to a connection. SQLite turns a result that is not a number into null.
pub(super) fn register(connection: &Connection) -> rusqlite::Result<()> {
    for (name, function) in ROUNDING {
        connection.create_scalar_function(name, 1, PURE, move |call| {
            let rounded = number(call, 0).map_or(Cell::Null, |x| Cell::Real(function(x)));
            Ok(call.get_raw(0).as_i64().map_or(rounded, Cell::Integer))
        })?;
    }
    for (name, function) in OF_ONE {
        connection
            .create_scalar_function(name, 1, PURE, move |call| Ok(number(call, 0).map(function)))?;
    }
    for (name, function) in OF_TWO {
        connection.create_scalar_function(name, 2, PURE, move |call| {
            Ok(number(call, 0)
                .zip(number(call, 1))
                .map(|(x, y)| function(x, y)))
        })?;
    }
    connection.create_scalar_function("pi", 0, PURE, |_| Ok(std::f64::consts::PI))
}

fn positive(x: f64) -> f64 {
    if x > 0.0 { x } else { f64::NAN }
}

fn number(call: &Context<'_>, at: usize) -> Option<f64> {
    match Cell::of_sql(call.get_raw(at), CellContent::Any) {
        Cell::Integer(integer) => Some(integer as f64),
        Cell::Real(real) => Some(real),
        Cell::Text(text) => text.trim().parse().ok().filter(|x: &f64| x.is_finite()),
        Cell::Null | Cell::Bytes(_) | Cell::Json(_) => None,
    }
}
