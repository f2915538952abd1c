//! Tests of parts of the node that need both their internals and a simulated mesh.

mod custody;
mod event_logs;
mod queues;
mod views;
mod voters;
