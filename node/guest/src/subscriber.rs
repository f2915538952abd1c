//! Formats the `tracing` events of Meshwork as lines, such as `node{id=1e62}: joined members=2`.
//!
//! `tracing-subscriber` would do the same, but is too large for a small device.

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::ptr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tracing::field::{Field, Visit};
use tracing::level_filters::LevelFilter;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::Interest;
use tracing::{Event, Level, Metadata, Subscriber};
use tracing_core::span::Current;

use crate::log;

pub(crate) struct Forwarder;

/// A span. Its id is the address of an `Arc`, of which each handle of the span owns one count.
struct OpenSpan {
    metadata: &'static Metadata<'static>,
    parent: Option<Arc<OpenSpan>>,
    /// A node records its id only after it has read its folder.
    fields: Mutex<String>,
}

#[derive(Default)]
struct Fields {
    message: String,
    others: String,
}

thread_local! {
    /// The spans that this thread has entered, the innermost last.
    static ENTERED: RefCell<Vec<Arc<OpenSpan>>> = const { RefCell::new(Vec::new()) };
}

impl Subscriber for Forwarder {
    fn register_callsite(&self, metadata: &'static Metadata<'static>) -> Interest {
        match metadata.target().starts_with("meshwork") {
            true => Interest::sometimes(),
            false => Interest::never(),
        }
    }

    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        let Some(level) = log::level() else {
            return false;
        };

        // A warning needs the span that names its node.
        let is_context = metadata.is_span() && *metadata.level() <= Level::INFO;
        metadata.target().starts_with("meshwork") && (is_context || *metadata.level() <= level)
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(log::level().map(|it| it.max(Level::INFO)).into())
    }

    fn new_span(&self, span: &Attributes<'_>) -> Id {
        let mut fields = Fields::default();
        span.record(&mut fields);

        let parent = match span.is_contextual() {
            true => innermost(),
            false => span.parent().map(span_of),
        };
        let opened = OpenSpan {
            metadata: span.metadata(),
            parent,
            fields: Mutex::new(fields.others),
        };

        let address = Arc::into_raw(Arc::new(opened));
        Id::from_u64(address.expose_provenance() as u64)
    }

    fn record(&self, id: &Id, values: &Record<'_>) {
        let mut fields = Fields::default();
        values.record(&mut fields);
        span_of(id).fields().push_str(&fields.others);
    }

    fn record_follows_from(&self, _: &Id, _: &Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut fields = Fields::default();
        event.record(&mut fields);

        let parent = match event.is_contextual() {
            true => innermost(),
            false => event.parent().map(span_of),
        };
        let prefix = parent.map(|it| it.prefix()).unwrap_or_default();
        let line = format!("{prefix}{}{}", fields.message, fields.others);
        // The names and keys of users must not forge lines.
        let line = line.replace('\n', "\\n").replace('\r', "\\r");

        let metadata = event.metadata();
        log::emit(*metadata.level(), metadata.target(), line.trim_start());
    }

    fn enter(&self, id: &Id) {
        with_entered(|entered| entered.push(span_of(id)));
    }

    fn exit(&self, id: &Id) {
        with_entered(|entered| {
            let found = entered
                .iter()
                .rposition(|it| Arc::as_ptr(it) == address_of(id));
            found.map(|index| entered.remove(index))
        });
    }

    fn clone_span(&self, id: &Id) -> Id {
        std::mem::forget(span_of(id));
        id.clone()
    }

    fn try_close(&self, id: Id) -> bool {
        // SAFETY: the handle that is being dropped gives its count back.
        let span = unsafe { Arc::from_raw(address_of(&id)) };
        Arc::into_inner(span).is_some()
    }

    fn current_span(&self) -> Current {
        innermost().map_or_else(Current::none, |span| {
            let id = Id::from_u64(Arc::as_ptr(&span).addr() as u64);
            Current::new(id, span.metadata)
        })
    }
}

impl OpenSpan {
    fn fields(&self) -> MutexGuard<'_, String> {
        self.fields.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the names and fields of the span and its ancestors.
    fn prefix(&self) -> String {
        let outer = self
            .parent
            .as_ref()
            .map(|it| it.prefix())
            .unwrap_or_default();
        let name = self.metadata.name();
        format!("{outer}{name}{{{}}}: ", self.fields().trim())
    }
}

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        let written = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.others, " {name}={value:?}"),
        };
        // A value that cannot be formatted only shortens its line.
        written.unwrap_or_default();
    }
}

fn address_of(id: &Id) -> *const OpenSpan {
    ptr::with_exposed_provenance(id.into_u64() as usize)
}

fn span_of(id: &Id) -> Arc<OpenSpan> {
    // SAFETY: `tracing` passes only ids from `new_span` whose span still has a handle.
    unsafe {
        Arc::increment_strong_count(address_of(id));
        Arc::from_raw(address_of(id))
    }
}

fn innermost() -> Option<Arc<OpenSpan>> {
    with_entered(|entered| entered.last().cloned()).flatten()
}

/// Returns `None` on a thread that is ending, as in an `atexit` handler.
fn with_entered<T>(work: impl FnOnce(&mut Vec<Arc<OpenSpan>>) -> T) -> Option<T> {
    ENTERED.try_with(|it| work(&mut it.borrow_mut())).ok()
}
