//! Meshwork for programs in Python. `meshwork.pyi` documents each function.

mod custom;
mod logging;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use meshwork_guest::GuestMesh;
use meshwork_node::config::NetLimits;
use meshwork_node::encryption::UnlockedFolder;
use meshwork_node::setup::SetupOptions;
use meshwork_node::{
    BlockingMesh, ChangeError, Files, Namespace, Prefix, Ticket, ViewDefinition, WatchEvent,
};
use pyo3::exceptions::{PyRuntimeError, PyValueError};
use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyDict, PyList, PySet};
use serde_json::value::RawValue;

use crate::custom::CustomValue;

pyo3::create_exception!(
    meshwork,
    MeshworkError,
    PyRuntimeError,
    "It was not done, or not as asked; the message says why, and what to do."
);

/// A running node.
#[pyclass(frozen, module = "meshwork")]
#[derive(Debug)]
struct Node(Arc<GuestMesh>);

/// An iterator over the keys that change.
#[pyclass(frozen, module = "meshwork")]
#[derive(Debug)]
struct Watch {
    /// Taken when the value is dropped in a forked child.
    watch: Mutex<Option<meshwork_node::Watch>>,
    node: Arc<GuestMesh>,
    timeout: Option<Duration>,
}

/// A value to write: text or bytes.
#[derive(FromPyObject)]
enum Value {
    Text(String),
    Bytes(Vec<u8>),
}

/// The value for a question mark in a query.
#[derive(FromPyObject)]
enum Parameter {
    Whole(i64),
    Real(f64),
    Text(String),
}

impl From<Value> for Vec<u8> {
    fn from(value: Value) -> Self {
        match value {
            Value::Text(text) => text.into_bytes(),
            Value::Bytes(bytes) => bytes,
        }
    }
}

fn invalid(why: impl Display) -> PyErr {
    PyValueError::new_err(why.to_string())
}

fn failed(why: impl Display) -> PyErr {
    MeshworkError::new_err(why.to_string())
}

impl Node {
    fn place<'k>(&self, key: &'k str) -> PyResult<(Namespace, &'k str)> {
        self.0.check().map_err(failed)?;
        self.0.place(key).map_err(invalid)
    }

    /// Returns the files of the namespace in a key, and the rest of the key.
    fn files<'k>(&self, key: &'k str) -> PyResult<(Files, &'k str)> {
        self.place(key)?;
        let (namespace, name) = key.split_once('/').unwrap_or_default();
        let files = self.0.mesh().files(namespace).map_err(invalid)?;
        Ok((files, name))
    }

    /// Waits for a result, while other Python threads run.
    fn wait<T: Send, E: Display + Send>(
        &self,
        py: Python<'_>,
        work: impl Future<Output = Result<T, E>> + Send,
    ) -> PyResult<T> {
        let done = py.detach(|| self.0.try_wait(work)).map_err(failed)?;
        done.map_err(failed)
    }

    /// Like [`wait`](Self::wait), but ends at Ctrl-C. The work must be safe to cancel.
    fn wait_or_interrupt<T: Send, E: Display + Send>(
        &self,
        py: Python<'_>,
        work: impl Future<Output = Result<T, E>> + Send,
    ) -> PyResult<T> {
        let mut work = pin!(work);
        loop {
            let slice = async { tokio::time::timeout(LOOKS_UP, work.as_mut()).await };
            let done = py.detach(|| self.0.try_wait(slice)).map_err(failed)?;
            py.check_signals()?;
            if let Ok(done) = done {
                return done.map_err(failed);
            }
        }
    }
}

/// The interval at which a waiting call checks for Ctrl-C.
const LOOKS_UP: Duration = Duration::from_millis(100);

#[pyfunction]
#[pyo3(signature = (folder, mesh, listen=None, *, key=None, nearby=false))]
#[allow(clippy::fn_params_excessive_bools, reason = "a keyword in Python")]
fn open(
    py: Python<'_>,
    folder: &str,
    mesh: &str,
    listen: Option<&str>,
    key: Option<&[u8]>,
    nearby: bool,
) -> PyResult<Node> {
    let limits = NetLimits {
        nearby,
        ..NetLimits::default()
    };
    let listen = listen.map(str::parse).transpose().map_err(invalid)?;
    let _unlocked = key.map(|key| unlock(folder, key)).transpose()?;
    start(py, folder, || {
        BlockingMesh::open_with(folder, mesh, listen, limits)
    })
}

#[pyfunction]
#[pyo3(signature = (folder, ticket, name=None, listen=None, *, key=None, nearby=false))]
#[allow(
    clippy::fn_params_excessive_bools,
    clippy::too_many_arguments,
    reason = "keywords in Python"
)]
fn join(
    py: Python<'_>,
    folder: &str,
    ticket: &str,
    name: Option<String>,
    listen: Option<&str>,
    key: Option<&[u8]>,
    nearby: bool,
) -> PyResult<Node> {
    let limits = NetLimits {
        nearby,
        ..NetLimits::default()
    };
    let ticket: Ticket = ticket.parse().map_err(invalid)?;
    let options = SetupOptions {
        name,
        listen: listen.map(str::parse).transpose().map_err(invalid)?,
        ..SetupOptions::default()
    };
    let _unlocked = key.map(|key| unlock(folder, key)).transpose()?;
    start(py, folder, || {
        BlockingMesh::join_with(folder, &ticket, &options, limits)
    })
}

fn start<E: Display + Send>(
    py: Python<'_>,
    folder: &str,
    start: impl FnOnce() -> Result<BlockingMesh, E> + Send,
) -> PyResult<Node> {
    logging::forward(py)?;

    // A start panics if the system has no more threads or descriptors. Python would raise a
    // `PanicException`, which `except Exception` does not catch.
    let started = py.detach(|| meshwork_guest::catch_panic(|| GuestMesh::start(folder, start)));
    let node = started.map_err(failed)?.map_err(failed)?;
    Ok(Node(Arc::new(node)))
}

fn unlock(folder: &str, key: &[u8]) -> PyResult<UnlockedFolder> {
    let key = <[u8; 32]>::try_from(key).map_err(|_length| invalid("a key must have 32 bytes"))?;
    UnlockedFolder::open_or_create(folder, &key.into()).map_err(failed)
}

#[pymethods]
impl Node {
    #[pyo3(signature = (valid=3600.0))]
    fn invite(&self, py: Python<'_>, valid: f64) -> PyResult<String> {
        let valid = Duration::try_from_secs_f64(valid).map_err(invalid)?;
        let made = self.wait(py, self.0.mesh().invite(valid))?;
        Ok(made.to_string())
    }

    fn put(&self, py: Python<'_>, key: &str, value: Value) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.register(name).put(value)).map(drop)
    }

    fn update(&self, py: Python<'_>, key: &str, fields: &Bound<'_, PyDict>) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.register(name).update_json(&json_of(fields)?))
    }

    fn merge(&self, py: Python<'_>, key: &str, patch: &Bound<'_, PyDict>) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.register(name).merge_json(&json_of(patch)?))
    }

    fn get<'py>(&self, py: Python<'py>, key: &str) -> PyResult<Option<Bound<'py, PyBytes>>> {
        let (namespace, name) = self.place(key)?;
        let found = self.wait(py, namespace.register(name).latest())?;
        Ok(found.map(|value| PyBytes::new(py, &value)))
    }

    fn delete(&self, py: Python<'_>, key: &str) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.register(name).delete()).map(drop)
    }

    fn put_file(&self, py: Python<'_>, key: &str, path: PathBuf) -> PyResult<()> {
        let (files, name) = self.files(key)?;
        self.wait(py, files.put_path(name, path)).map(drop)
    }

    fn get_file(&self, py: Python<'_>, key: &str, path: PathBuf) -> PyResult<bool> {
        let (files, name) = self.files(key)?;
        let saved = self.wait(py, files.save(name, path))?;
        Ok(saved.is_some())
    }

    fn delete_file(&self, py: Python<'_>, key: &str) -> PyResult<bool> {
        let (files, name) = self.files(key)?;
        self.wait(py, files.delete(name))
    }

    #[pyo3(signature = (key, amount=1))]
    fn counter_add(&self, py: Python<'_>, key: &str, amount: i64) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.counter(name).add(amount)).map(drop)
    }

    fn counter_get(&self, py: Python<'_>, key: &str) -> PyResult<i128> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.counter(name).get())
    }

    fn set_add(&self, py: Python<'_>, key: &str, element: Value) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.set(name).add(element)).map(drop)
    }

    fn set_remove(&self, py: Python<'_>, key: &str, element: Value) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.set(name).remove(element)).map(drop)
    }

    fn set_get<'py>(&self, py: Python<'py>, key: &str) -> PyResult<Bound<'py, PySet>> {
        let (namespace, name) = self.place(key)?;
        let elements = self.wait(py, namespace.set(name).elements())?;
        PySet::new(py, elements.iter().map(|element| PyBytes::new(py, element)))
    }

    fn list_push(&self, py: Python<'_>, key: &str, element: Value) -> PyResult<()> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, namespace.sequence(name).push(element))
            .map(drop)
    }

    fn list_take(&self, py: Python<'_>, key: &str) -> PyResult<Option<Vec<u8>>> {
        let (namespace, name) = self.place(key)?;
        self.wait(py, async {
            let taken = namespace.sequence(name).take().await;
            taken.map_or_else(ChangeError::into_answer, |it| Ok(it.answer))
        })
    }

    fn list_get(&self, py: Python<'_>, key: &str) -> PyResult<Vec<Vec<u8>>> {
        let (namespace, name) = self.place(key)?;
        let elements = self.wait(py, namespace.sequence(name).elements())?;
        Ok(elements.into_iter().map(|(_, it)| it).collect())
    }

    fn custom(&self, key: &str, tag: u16, merge: Bound<'_, PyAny>) -> PyResult<CustomValue> {
        self.place(key)?;
        if !merge.is_callable() {
            return Err(invalid("`merge` must be a function of two values"));
        }
        Ok(CustomValue {
            node: Self(Arc::clone(&self.0)),
            key: key.into(),
            tag,
            function: merge.unbind(),
        })
    }

    fn keys(&self, py: Python<'_>, prefix: &str) -> PyResult<Vec<String>> {
        let Prefix { namespace, name } = Prefix::parse(prefix).map_err(invalid)?;
        let namespace = self.0.mesh().namespace(&namespace).map_err(invalid)?;
        let (mut names, mut keys) = (namespace.names(&String::from_utf8_lossy(&name)), Vec::new());
        self.wait_or_interrupt(py, async move {
            loop {
                match names.next().await {
                    Ok(Some(key)) => keys.push(BlockingMesh::text_of(&key)),
                    end => return end.map(|_| keys),
                }
            }
        })
    }

    fn keep(&self, py: Python<'_>, prefix: &str) -> PyResult<()> {
        let prefix = Prefix::parse(prefix).map_err(invalid)?;
        self.0.check().map_err(failed)?;
        py.detach(|| self.0.keep(prefix)).map_err(failed)
    }

    #[pyo3(signature = (timeout=30.0))]
    fn synced(&self, py: Python<'_>, timeout: f64) -> PyResult<()> {
        // A longer time could overflow the clock.
        let seconds = timeout.clamp(f64::MIN, u32::MAX.into());
        let timeout = Duration::try_from_secs_f64(seconds).map_err(invalid)?;
        self.wait_or_interrupt(py, self.0.mesh().synced(timeout))
    }

    #[pyo3(signature = (namespace, columns=BTreeMap::new(), indexes=Vec::new(), search=Vec::new()))]
    fn create_view(
        &self,
        py: Python<'_>,
        namespace: &str,
        columns: BTreeMap<String, String>,
        indexes: Vec<Vec<String>>,
        search: Vec<String>,
    ) -> PyResult<()> {
        let mut view = ViewDefinition::new().search(search.iter().map(String::as_str));
        for (name, path) in &columns {
            view = view.column(name, path);
        }
        for index in &indexes {
            view = view.index(index.iter().map(String::as_str));
        }
        self.wait(py, self.0.mesh().set_view(namespace, Some(view)))
    }

    #[pyo3(signature = (namespace, sql, *parameters, typed=None))]
    fn query<'py>(
        &self,
        py: Python<'py>,
        namespace: &str,
        sql: &str,
        parameters: Vec<Option<Parameter>>,
        typed: Option<bool>,
    ) -> PyResult<Bound<'py, PyAny>> {
        let mut query = self.0.mesh().query(namespace, sql);
        if typed == Some(true) {
            query = query.typed();
        }
        for parameter in parameters {
            query = match parameter {
                Some(Parameter::Whole(number)) => query.bind(number),
                Some(Parameter::Real(number)) => query.bind(number),
                Some(Parameter::Text(text)) => query.bind(text),
                None => query.bind(()),
            };
        }
        let rows = self.wait(py, query.json())?;
        // Python reads integers of any length.
        py.import("json")?.call_method1("loads", (rows,))
    }

    fn log_append(
        &self,
        py: Python<'_>,
        stream: &str,
        value: Bound<'_, PyAny>,
    ) -> PyResult<String> {
        let log = self.0.mesh().log(stream).map_err(invalid)?;
        let json = json_of(&value)?;
        Ok(self.wait(py, log.append(json))?.id.to_string())
    }

    #[pyo3(signature = (stream, cursor="start"))]
    fn log_read<'py>(
        &self,
        py: Python<'py>,
        stream: &str,
        cursor: &str,
    ) -> PyResult<Bound<'py, PyDict>> {
        let log = self.0.mesh().log(stream).map_err(invalid)?;
        let page = self.wait(py, log.read(cursor.parse().map_err(invalid)?))?;
        let (json, entries) = (py.import("json")?, PyList::empty(py));
        for entry in &page.entries {
            let shown = PyDict::new(py);
            shown.set_item("id", entry.id.to_string())?;
            shown.set_item("at_ms", entry.id.at_ms())?;
            shown.set_item("late", entry.late)?;
            shown.set_item("value", json.call_method1("loads", (entry.json(),))?)?;
            entries.append(shown)?;
        }
        let shown = PyDict::new(py);
        shown.set_item("entries", entries)?;
        shown.set_item("cursor", page.cursor.to_string())?;
        shown.set_item("more", page.more)?;
        shown.set_item("late_unknown", page.late_unknown.map(|it| it.to_string()))?;
        shown.set_item("missing", page.missing)?;
        shown.set_item("stale", page.stale)?;
        Ok(shown)
    }

    #[pyo3(signature = (prefix, timeout=None))]
    fn watch(&self, py: Python<'_>, prefix: &str, timeout: Option<f64>) -> PyResult<Watch> {
        let prefix = Prefix::parse(prefix).map_err(invalid)?;
        let timeout = timeout.map(Duration::try_from_secs_f64).transpose();
        let timeout = timeout.map_err(invalid)?;
        let opened = py.detach(|| self.0.try_wait(self.0.mesh().watch(prefix)));
        let watch = opened
            .map_err(failed)?
            .ok_or_else(|| failed("the node has stopped"))?;
        Ok(Watch {
            watch: Mutex::new(Some(watch)),
            node: Arc::clone(&self.0),
            timeout,
        })
    }

    fn stop(&self, py: Python<'_>) {
        py.detach(|| self.0.stop());
    }

    fn __enter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    #[pyo3(signature = (*_why))]
    fn __exit__(&self, py: Python<'_>, _why: &Bound<'_, PyAny>) {
        self.stop(py);
    }
}

#[pymethods]
impl Watch {
    fn __iter__(slf: Py<Self>) -> Py<Self> {
        slf
    }

    /// Waits for the next change. The iteration ends when the node stops, or when nothing has
    /// changed for the duration of the timeout.
    fn __next__(&self, py: Python<'_>) -> PyResult<Option<Option<String>>> {
        // In a forked child, a thread of the parent may hold the lock of the watch.
        self.node.check().map_err(failed)?;

        let began = Instant::now();
        loop {
            let left = self
                .timeout
                .map(|timeout| timeout.saturating_sub(began.elapsed()));
            let patience = left.map_or(LOOKS_UP, |left| left.min(LOOKS_UP));
            let next = py.detach(|| {
                let mut watch = self.watch.lock().unwrap_or_else(PoisonError::into_inner);
                let watch = watch.as_mut().expect("it is not dropped yet");
                self.node
                    .try_wait(async { tokio::time::timeout(patience, watch.next()).await })
            });
            match next.map_err(failed)? {
                Ok(None) => return Ok(None),
                Ok(Some(WatchEvent::Changed(key))) => {
                    return Ok(Some(Some(BlockingMesh::text_of(&key))));
                }
                // Some changes were missed, and their keys are unknown.
                Ok(Some(_)) => return Ok(Some(None)),
                Err(_) if left.is_some_and(|left| left <= patience) => return Ok(None),
                Err(_) => py.check_signals()?,
            }
        }
    }
}

impl Drop for Watch {
    fn drop(&mut self) {
        // In a forked child, dropping the channel could need a lock that a lost thread holds.
        if self.node.check().is_err() {
            let watch = self.watch.get_mut().unwrap_or_else(PoisonError::into_inner);
            std::mem::forget(watch.take());
        }
    }
}

#[pymodule]
#[pyo3(name = "meshwork")]
fn fill(module: &Bound<'_, PyModule>) -> PyResult<()> {
    meshwork_guest::silence_panics();
    logging::prepare(module)?;

    module.add_class::<Node>()?;
    module.add_class::<Watch>()?;
    module.add_class::<CustomValue>()?;
    module.add("MeshworkError", module.py().get_type::<MeshworkError>())?;
    module.add_function(wrap_pyfunction!(open, module)?)?;
    module.add_function(wrap_pyfunction!(join, module)?)?;
    Ok(())
}

fn json_of(value: &Bound<'_, PyAny>) -> PyResult<Box<RawValue>> {
    let (json, options) = (value.py().import("json")?, PyDict::new(value.py()));
    options.set_item("separators", (",", ":"))?;
    let dump = |escapes: bool| -> PyResult<String> {
        options.set_item("ensure_ascii", escapes)?;
        json.call_method("dumps", (value,), Some(&options))?
            .extract()
    };
    // The other clients write the same bytes. Only a lone surrogate needs escapes.
    RawValue::from_string(dump(false).or_else(|_| dump(true))?).map_err(invalid)
}
