//! The life cycle of Rollouts, and manual syncs and rollbacks.

mod lifecycle;
mod quarantine;
mod syncs;
mod termination;
mod transitions;
