//! Values of every kind: their laws, their encodings, and hostile or damaged input.

mod blind_spots;
mod causal;
#[cfg(feature = "document")]
mod editing_traces;
mod expiry;
mod golden;
mod histories;
mod hostile;
mod laws;
mod opaque;
mod pasted;
mod records;
#[cfg(feature = "document")]
mod text;
mod wrong;
