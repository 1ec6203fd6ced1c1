//! Decides what `windlass admin import` writes to the hub. Start with [`plan::plan`].

pub mod history;
pub mod key_groups;
pub mod merge;
pub mod plan;
pub mod record;
pub mod rules;
#[cfg(test)]
mod tests;
mod trust;
