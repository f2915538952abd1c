//! Tests of the state alone, and of whole groups in virtual time.

mod backup;
mod bounds;
mod clocks;
mod disk;
mod founding;
mod group;
mod hostile;
mod learners;
mod linear;
mod net;
mod recover;
mod reset;
mod resume;
mod rollbacks;
mod rumour;
mod sequences;
mod sleep;
mod slow_disks;
mod snapshots;
mod stale;
mod state;
mod watch;
