//! The operation of the hubs themselves: their problems, and the recovery after a restore.

pub mod fitness;
pub mod recovery;
