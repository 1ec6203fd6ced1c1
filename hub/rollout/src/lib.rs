//! The rollout model.

mod version;

pub use self::version::{INPUTS_MAX, Input, Inputs, JoinRender, PinnedRevision, Placement, Recipe, Render, Version};
