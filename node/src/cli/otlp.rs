//! Sends traces to an OpenTelemetry collector, by OTLP over HTTP.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::executor::block_on;
use meshwork::spans::{self, Span, SpanSide, SpanSink};
use meshwork_backup::internals::web_agent;
use opentelemetry::trace::{
    SpanContext, SpanId, SpanKind, Status, TraceFlags, TraceId, TraceState,
};
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_http::{Bytes, HttpClient, HttpError, Request, Response};
use opentelemetry_otlp::{RetryPolicy, SpanExporter, WithExportConfig, WithHttpConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::{SpanData, SpanEvents, SpanExporter as _, SpanLinks};
use ureq::Agent;

use super::collector_choice::NamedCollector;
use super::exit::{Exit, Failure};

/// The thread that sends spans.
#[derive(Debug)]
pub(crate) struct Collector {
    thread: JoinHandle<()>,
    is_over: Arc<AtomicBool>,
}

impl Collector {
    /// Starts to send spans. `named` is the collector, such as `http://127.0.0.1:4318` or an
    /// `https` address, and `node` is the name of this node in the traces.
    pub(super) fn start(named: &NamedCollector, node: &str) -> Result<(Self, SpanSink), Failure> {
        let address = address(named)?;
        let exporter = SpanExporter::builder()
            .with_http()
            .with_http_client(Client::new(&address))
            .with_endpoint(address)
            // The retries of the exporter could take longer than the node has to stop. The next
            // batch follows soon anyway.
            .with_retry_policy(RetryPolicy::disabled())
            .build();
        let mut exporter = exporter.map_err(|error| Failure::from_error(Exit::Usage, &error))?;
        exporter.set_resource(&resource(node));
        let (sink, spans) = spans::queue(WAITING_MAX);
        let is_over = Arc::new(AtomicBool::new(false));
        let (until, url) = (Arc::clone(&is_over), named.url.clone());
        let thread = thread::Builder::new().name("meshwork-otlp".into());
        let thread = thread.spawn(move || export(&exporter, &spans, &until, &url))?;
        Ok((Self { thread, is_over }, sink))
    }

    /// Sends the remaining spans. Blocks for a few seconds at most.
    pub(crate) fn end(self) {
        self.is_over.store(true, Ordering::Release);
        if self.thread.join().is_err() {
            tracing::error!("the thread that sends traces has panicked");
        }
    }
}

/// Returns the address at which the collector accepts traces.
fn address(named: &NamedCollector) -> Result<String, Failure> {
    let url = &named.url;
    let base = url.trim_end_matches('/');
    let mut schemes = ["http://", SECURE].into_iter();
    let place = schemes.find_map(|scheme| base.strip_prefix(scheme));
    if place.is_none_or(str::is_empty) {
        let message = format!("{url:?} is not the address of a collector");
        let hint = "write it like http://127.0.0.1:4318 or https://collector.example:4318";
        return Err(Failure::new(Exit::Usage, message).hint(hint));
    }
    Ok(match (named.has_path, base.ends_with(PATH)) {
        (true, _) => url.clone(),
        (false, true) => base.to_owned(),
        (false, false) => format!("{base}{PATH}"),
    })
}

fn resource(node: &str) -> Resource {
    let mut resource = Resource::builder();
    // The operator may have set another name.
    if std::env::var_os("OTEL_SERVICE_NAME").is_none() {
        resource = resource.with_service_name("meshwork");
    }
    let about = [
        KeyValue::new("service.instance.id", node.to_owned()),
        KeyValue::new("service.version", env!("CARGO_PKG_VERSION")),
    ];
    resource.with_attributes(about).build()
}

fn export(exporter: &SpanExporter, spans: &Receiver<Span>, is_over: &AtomicBool, url: &str) {
    let scope = InstrumentationScope::builder("meshwork").build();
    let mut is_taken = true;
    loop {
        let ends = is_over.load(Ordering::Acquire);
        let batch = gather(spans);
        if !batch.is_empty() {
            let batch = batch.into_iter().map(|span| data(span, &scope)).collect();
            match block_on(exporter.export(batch)) {
                Ok(()) => is_taken = true,
                // One warning is enough, because the collector may be unreachable for long.
                Err(error) if is_taken => {
                    is_taken = false;
                    tracing::warn!(%url, %error, "the OpenTelemetry collector refuses traces: they are lost until it accepts them");
                }
                Err(error) => tracing::debug!(%error, "traces are lost"),
            }
        }
        if ends {
            return;
        }
    }
}

/// Collects the spans of one period.
fn gather(spans: &Receiver<Span>) -> Vec<Span> {
    let until = Instant::now() + PERIOD;
    let mut batch = Vec::new();
    while batch.len() < BATCH_MAX {
        match spans.recv_timeout(until.saturating_duration_since(Instant::now())) {
            Ok(span) => batch.push(span),
            Err(RecvTimeoutError::Timeout) => break,
            Err(RecvTimeoutError::Disconnected) => {
                thread::sleep(until.saturating_duration_since(Instant::now()));
                break;
            }
        }
    }
    batch
}

fn data(span: Span, scope: &InstrumentationScope) -> SpanData {
    let context = SpanContext::new(
        TraceId::from_bytes(span.context.trace.to_be_bytes()),
        SpanId::from_bytes(span.context.span.to_be_bytes()),
        TraceFlags::SAMPLED,
        false,
        TraceState::NONE,
    );
    let parent = span.parent.map_or(SpanId::INVALID, |parent| {
        SpanId::from_bytes(parent.to_be_bytes())
    });
    let attributes = span.attributes.into_iter();
    SpanData {
        span_context: context,
        parent_span_id: parent,
        parent_span_is_remote: span.side == SpanSide::Answers,
        span_kind: match span.side {
            SpanSide::Within => SpanKind::Internal,
            SpanSide::Asks => SpanKind::Client,
            SpanSide::Answers => SpanKind::Server,
        },
        name: span.name.into(),
        start_time: span.began,
        end_time: span.began + span.took,
        attributes: attributes
            .map(|(name, value)| attribute(name, value))
            .collect(),
        dropped_attributes_count: 0,
        events: SpanEvents::default(),
        links: SpanLinks::default(),
        status: span.failure.map_or(Status::Unset, Status::error),
        instrumentation_scope: scope.clone(),
    }
}

/// Converts an attribute. Those that the semantic conventions define as numbers are sent as
/// numbers, so that collectors can compare them.
fn attribute(name: &'static str, value: String) -> KeyValue {
    let number = value.parse::<i64>().ok();
    match number.filter(|_| INTEGERS.contains(&name)) {
        Some(number) => KeyValue::new(name, number),
        None => KeyValue::new(name, value),
    }
}

/// An HTTP client for the exporter, which blocks the exporter's thread.
#[derive(Debug)]
struct Client(Agent);

impl Client {
    fn new(address: &str) -> Self {
        let config = Agent::config_builder().timeout_global(Some(TIMEOUT));
        Self(web_agent(address, config, None))
    }
}

#[async_trait]
impl HttpClient for Client {
    async fn send_bytes(&self, request: Request<Bytes>) -> Result<Response<Bytes>, HttpError> {
        let response = self.0.run(request.map(|body| body.to_vec()))?;
        let (head, mut body) = response.into_parts();
        Ok(Response::from_parts(head, body.read_to_vec()?.into()))
    }
}

const INTEGERS: [&str; 1] = ["http.response.status_code"];
const PATH: &str = "/v1/traces";
const SECURE: &str = "https://";
/// The maximum number of spans in the queue.
const WAITING_MAX: usize = 8_192;
const BATCH_MAX: usize = 512;
const PERIOD: Duration = Duration::from_secs(1);
const TIMEOUT: Duration = Duration::from_secs(5);

#[cfg(test)]
mod tests {
    use super::*;

    fn address(url: &str) -> Result<String, Failure> {
        super::address(&NamedCollector {
            url: url.to_owned(),
            has_path: false,
            is_typed: true,
        })
    }

    #[test]
    fn a_collector_is_named_with_or_without_the_path() {
        for url in [
            "http://127.0.0.1:4318",
            "http://127.0.0.1:4318/",
            "http://127.0.0.1:4318/v1/traces",
        ] {
            assert_eq!(address(url).unwrap(), "http://127.0.0.1:4318/v1/traces");
        }
        let secure = address("https://collector.example").unwrap();
        assert_eq!(secure, "https://collector.example/v1/traces");
        for url in [
            "",
            "127.0.0.1:4318",
            "http://",
            "https://",
            "ftp://collector",
        ] {
            assert!(address(url).is_err(), "{url}");
        }
    }
}
