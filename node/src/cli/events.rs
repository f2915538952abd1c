//! Reads server-sent events.

use std::io::{BufRead, BufReader, Read};
use std::sync::mpsc::SyncSender;

use meshwork::internals::doors::answers::failures::FailureAnswer;
use serde::de::DeserializeOwned;

use super::client::{parse, told};
use super::exit::{Exit, Failure};

/// The lines between two empty lines: an event, or only comments, which show that the node is
/// alive.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct Frame {
    /// The event's name; empty if it has none.
    pub(crate) event: String,
    pub(crate) data: String,
}

impl Frame {
    /// Parses the data.
    pub(crate) fn read<T: DeserializeOwned>(&self) -> Result<T, Failure> {
        parse(self.data.as_bytes())
    }

    /// Returns the failure that an event `failed` reports.
    pub(crate) fn failure(&self) -> Failure {
        match self.read::<FailureAnswer>() {
            Ok(answer) => told(answer.error, Exit::Refused),
            Err(unreadable) => unreadable,
        }
    }
}

/// Iterates over the frames of a stream. An incomplete frame at its end is dropped.
pub(crate) struct Events<R> {
    lines: BufReader<R>,
    is_frozen: bool,
}

impl<R: Read> Events<R> {
    pub(crate) fn new(stream: R) -> Self {
        Self {
            lines: BufReader::new(stream),
            is_frozen: false,
        }
    }

    /// Fails if the stream has ended because its node is frozen.
    pub(crate) fn check_frozen(&self) -> Result<(), Failure> {
        if !self.is_frozen {
            return Ok(());
        }
        Err(Failure::new(
            Exit::Unavailable,
            "the node does not answer, so later changes are missing",
        )
        .hint("it is frozen or overloaded: restart it, or use another member"))
    }

    /// Returns the reason why the stream has ended.
    pub(crate) fn end(&self) -> Failure {
        let frozen = self.check_frozen().err();
        frozen.unwrap_or_else(|| Failure::new(Exit::NoNode, "the node stopped"))
    }
}

impl<R: Read> Iterator for Events<R> {
    type Item = Frame;

    fn next(&mut self) -> Option<Frame> {
        let mut frame = Frame::default();
        loop {
            let mut line = String::new();
            let mut bounded = self.lines.by_ref().take(LINE_BYTES_MAX);
            match bounded.read_line(&mut line).map_err(ureq::Error::from) {
                Ok(1..) => {}
                ended => {
                    self.is_frozen = matches!(ended, Err(ureq::Error::Timeout(_)));
                    return None;
                }
            }

            let line = line.trim_end();
            if line.is_empty() {
                return Some(frame);
            } else if let Some(value) = line.strip_prefix("event:") {
                value.trim_start().clone_into(&mut frame.event);
            } else if let Some(value) = line.strip_prefix("data:") {
                frame.data.push_str(value.trim_start());
            }
        }
    }
}

/// Forwards the events of a stream as `news`, and then `end`, unless the receiver is gone.
pub(crate) fn forward<N>(
    stream: impl Read,
    tell: &SyncSender<N>,
    news: impl Fn(&Frame) -> Option<N>,
    end: N,
) {
    let news = Events::new(stream).filter_map(|frame| news(&frame));
    drop(news.chain([end]).try_for_each(|news| tell.send(news)));
}

/// The maximum length of a line. The longest events of the API have all rows of a query as JSON.
const LINE_BYTES_MAX: u64 = 64 << 20;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn frames_end_with_an_empty_line() {
        let stream = b":\n\nevent: granted\ndata: {\"token\":\ndata: 7}\n\nevent: cut off\n";
        let frames: Vec<Frame> = Events::new(&stream[..]).collect();
        let granted = Frame {
            event: "granted".into(),
            data: "{\"token\":7}".into(),
        };
        assert_eq!(frames, [Frame::default(), granted]);
    }
}
