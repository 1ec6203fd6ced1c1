//! Simulations, fuzzing and session tests, linked into one test binary.

mod fuzz;
mod sessions;
mod sim;
