//! The log of the node, on standard error.

use std::fmt;
use std::io::{self, IsTerminal};

use meshwork_base::internals::tasks::SPAN_TARGET;
use meshwork_sync::internals::one_line;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::RecordFields;
use tracing_subscriber::fmt::format::{DefaultFields, FormatFields, Writer};

use super::exit::{Exit, Failure};
use super::log_output::LogOutput;

/// The default filter. It is quiet enough for a terminal: on a laptop, the loss of the network is
/// normal and needs no warnings from `quinn_udp`.
pub(crate) const DEFAULT: &str = "warn,quinn_udp=error,meshwork=info";

/// The format of log lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LogForm {
    Text,
    Json,
}

/// Escapes the line ends in fields, so that the names and keys of users cannot forge lines.
struct OneLineFields;

impl<'a> FormatFields<'a> for OneLineFields {
    fn format_fields<R: RecordFields>(&self, mut writer: Writer<'a>, fields: R) -> fmt::Result {
        let mut text = String::new();
        DefaultFields::new().format_fields(Writer::new(&mut text), fields)?;
        write!(writer, "{}", one_line(&text))
    }
}

/// Starts the log for the rest of the process.
pub(crate) fn start(filter: &str, form: LogForm) -> Result<(), Failure> {
    // The program has one node, so its span would only lengthen each line. A later directive of
    // the user replaces this one.
    let filter = format!("{SPAN_TARGET}=off,{}", with_layers(filter));
    let filter = EnvFilter::try_new(filter).map_err(|error| {
        Failure::from_error(Exit::Usage, &error)
            .hint("a filter looks like `info` or `warn,meshwork=debug`")
    })?;
    LogOutput::start()?;
    let format = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(|| LogOutput)
        .with_ansi(io::stderr().is_terminal());
    let started = match form {
        LogForm::Text => format.fmt_fields(OneLineFields).try_init(),
        LogForm::Json => format.json().try_init(),
    };
    started.map_err(|error| Failure::from_error(Exit::Failed, &*error))
}

/// Extends a filter, so that a target such as `meshwork::net` also selects the module in its crate.
fn with_layers(filter: &str) -> String {
    const HOMES: &str = "_ _base:: _store:: _net:: _server:: _node:: _node::access:: _node::admin:: _node::driver:: \
        _node::files:: _node::keys:: _node::mesh:: _node::setup:: _node::start:: _node::strong:: _node::values::";
    let mut all = filter.to_owned();
    for rest in filter
        .split(',')
        .filter_map(|it| it.strip_prefix("meshwork::"))
    {
        let end = rest.find([':', '=', '[']).unwrap_or(rest.len());
        let (module, rest) = match rest.split_at(end) {
            ("attachments", rest) => ("files", rest),
            ("doors", rest) => ("server", rest),
            ("files", rest) => ("platform", rest),
            ("views", rest) => ("values", rest),
            parts => parts,
        };
        for home in HOMES.split(' ') {
            all += &format!(",meshwork{home}{module}{rest}");
        }
    }
    all
}

#[test]
fn released_targets_select_the_modules_of_the_layers() {
    let filter = with_layers("warn,meshwork::doors::http=debug,meshwork::builder=off");
    let filter = EnvFilter::try_new(filter).unwrap().to_string();
    assert!(filter.contains("meshwork_server::http=debug"));
    assert!(filter.contains("meshwork_node::start::builder=off"));
}

#[test]
fn a_field_starts_no_line() {
    let file = tempfile::NamedTempFile::new().unwrap();
    let format = tracing_subscriber::fmt().fmt_fields(OneLineFields);
    let subscriber = format.with_writer(file.reopen().unwrap()).finish();

    let name = "zoë\nERROR forged";
    tracing::subscriber::with_default(subscriber, || tracing::warn!(%name, "refused {name}"));

    let log = std::fs::read_to_string(file.path()).unwrap();
    assert!(
        log.ends_with("refused zoë\\nERROR forged name=zoë\\nERROR forged\n"),
        "{log}"
    );
}
