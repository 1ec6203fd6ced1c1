//! The seeded random number generator, the generator of edits, and the waits that the tests of all crates share.
//!
//! This crate depends on no other workspace crate, so every crate can have it as a dev-dependency. The waits need the
//! feature `wait`.

mod edits;
mod random;
mod size;
#[cfg(feature = "wait")]
mod wait;

#[cfg(feature = "wait")]
pub use self::wait::{START_DEADLINE, WAIT_DEADLINE, eventually, poll_every, soon, wait_until};
pub use self::{
    edits::{Edit, EditKind, edits},
    random::Random,
    size::short_or_long,
};
