//! Seeded mutation fuzzing, which checks that parsers of external input never panic.
//!
//! Each target runs for `WINDLASS_FUZZ_SECONDS` (default 2). A failure prints its seed and input. Rerun that case with
//! `WINDLASS_FUZZ_SEED=N WINDLASS_FUZZ_SECONDS=0`.

#![allow(
    clippy::indexing_slicing,
    clippy::print_stdout,
    clippy::unwrap_used,
    reason = "these are tests, functions beside them too"
)]

mod bytes;
mod charts;
mod seeds;
mod texts;
