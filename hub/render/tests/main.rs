//! Integration tests of rendering, linked into one test binary.

mod archive;
mod cases;
mod charts;
mod conformance;
mod differential;
mod edit;
mod helm;
mod kustomized_charts;
mod linked;
mod objects;
mod remote;
mod render;
#[path = "../../../tests/harness/skip.rs"]
mod skip;
mod template;
