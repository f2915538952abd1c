//! Custom values with a merge function in Python.
//!
//! The function runs on the caller's thread, so the node never waits for the GIL.

use std::collections::BTreeSet;
use std::ffi::CString;

use meshwork_node::{Kind, Object, Op, ValueError};
use pyo3::exceptions::{PyException, PyRuntimeWarning};
use pyo3::prelude::*;
use serde_json::value::RawValue;

use crate::{Node, failed, invalid, json_of};

/// A JSON value that a function of the application merges.
#[pyclass(frozen, module = "meshwork")]
#[derive(Debug)]
pub(crate) struct CustomValue {
    pub(crate) node: Node,
    pub(crate) key: String,
    pub(crate) tag: u16,
    pub(crate) function: Py<PyAny>,
}

struct Joined {
    /// The result in JSON, which is empty before the first value.
    json: Vec<u8>,
    payloads: BTreeSet<Vec<u8>>,
}

#[pymethods]
impl CustomValue {
    fn merge(&self, py: Python<'_>, value: &Bound<'_, PyAny>) -> PyResult<()> {
        let (namespace, name) = self.node.place(&self.key)?;
        let own = self.join(py, &[], json_of(value)?.get().as_bytes())?;
        // Without a reachable replica, the write replaces nothing.
        let object = self.read(py).unwrap_or_default();
        let Joined { json, payloads } = self.join_all(py, own, &object)?;
        let op = Op::Merge {
            tag: self.tag,
            payload: json,
        };
        let change = namespace.change(name, move |draft| {
            draft.merge_over(&op, &|it| payloads.contains(it))
        });
        self.node.wait(py, change).map(drop)
    }

    fn get<'py>(&self, py: Python<'py>) -> PyResult<Option<Bound<'py, PyAny>>> {
        let (object, wanted) = (self.read(py)?, Kind::Custom(self.tag));
        if let (None, Some(other)) = (object.value(wanted), object.shown_values().next()) {
            let found = other.kind();
            return Err(failed(ValueError::WrongKind { found, wanted }));
        }
        let Joined { json, .. } = self.join_all(py, Vec::new(), &object)?;
        (!json.is_empty()).then(|| parse(py, &json)).transpose()
    }
}

impl CustomValue {
    fn read(&self, py: Python<'_>) -> PyResult<Object> {
        let (namespace, name) = self.node.place(&self.key)?;
        Ok(self.node.wait(py, namespace.read(name))?.object)
    }

    /// Joins the stored payloads into `json`, and warns of those that cannot be merged.
    fn join_all(&self, py: Python<'_>, mut json: Vec<u8>, object: &Object) -> PyResult<Joined> {
        let mut payloads = BTreeSet::new();
        for (_, payload) in object.custom(self.tag).iter().flat_map(|it| it.payloads()) {
            match self.join(py, &json, payload) {
                Ok(both) => {
                    json = both;
                    payloads.insert(payload.to_vec());
                }
                Err(error) if error.is_instance_of::<PyException>(py) => {
                    let text = format!("a payload of {} stays unmerged: {error}", self.key);
                    let text = CString::new(text.replace('\0', ""))?;
                    PyErr::warn(py, &py.get_type::<PyRuntimeWarning>(), &text, 1)?;
                }
                Err(interrupt) => return Err(interrupt),
            }
        }
        Ok(Joined { json, payloads })
    }

    /// Calls the function with fresh values, which it may change. The first payload is joined with
    /// itself, so that the function can refuse it.
    fn join(&self, py: Python<'_>, joined: &[u8], payload: &[u8]) -> PyResult<Vec<u8>> {
        let joined = if joined.is_empty() { payload } else { joined };
        let (a, b) = (parse(py, joined)?, parse(py, payload)?);
        let both = self.function.bind(py).call1((&a, &b))?;
        // A missing `return` would erase the value.
        if both.is_none() && !a.is_none() && !b.is_none() {
            return Err(invalid("the merge function must return the merged value"));
        }
        Ok(json_of(&both)?.get().into())
    }
}

fn parse<'py>(py: Python<'py>, json: &[u8]) -> PyResult<Bound<'py, PyAny>> {
    // Python alone would also accept `NaN` and UTF-16.
    let json: &RawValue = serde_json::from_slice(json).map_err(invalid)?;
    py.import("json")?.call_method1("loads", (json.get(),))
}
