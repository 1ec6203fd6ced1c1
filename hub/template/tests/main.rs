//! Integration tests of the template engine, linked into one test binary.

mod engine;
mod hostile;
mod notification;
mod reference;
mod render;
#[path = "../../../tests/harness/skip.rs"]
mod skip;
