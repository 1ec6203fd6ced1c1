//! Integration tests of the lint rules, linked into one test binary.

#[path = "support/clock.rs"]
mod clock;
mod rules;
mod showcase;
#[path = "../../../tests/harness/skip.rs"]
mod skip;
