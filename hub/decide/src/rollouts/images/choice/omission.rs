//! A version that a promotion leaves out, with the warning that explains it.

use std::fmt;

use windlass_formats::command;

use crate::rollouts::images::{Image, ImageState};

/// A replacement that is not made.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Omission {
    pub from: Image,
    pub to: Image,
    pub reason: OmissionReason,
    /// The name of the earlier step.
    pub(super) source: String,
    /// All versions that would be promoted together with `to`, including it.
    pub(super) change: Vec<Image>,
}

/// The reason why a version is not promoted.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum OmissionReason {
    /// The version has this state in the earlier step.
    Unverified(ImageState),
    /// The target step has left the version by a rollback or a revert.
    Left,
    /// The version would replace this hotfix.
    Hotfix(Image),
    /// The version is lower than the target's.
    Lower,
    OtherVariant,
    /// The target step uses both major versions or variants.
    OtherLine,
    /// The version would replace two versions in one Application.
    Merged,
    /// The earlier step has all of these versions.
    Ambiguous(Vec<String>),
}

impl fmt::Display for Omission {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to, reason, source, change } = self;
        let others = Vec::from_iter(change.iter().filter(|it| *it != to).map(ToString::to_string)).join(", ");
        let together = if others.is_empty() { others } else { format!(", together with {others}") };
        match reason {
            OmissionReason::Unverified(state) => {
                let remedy = match state {
                    ImageState::Unverified => " (any change to its manifests in that step starts a verification)",
                    _ => "",
                };
                return write!(f, "{to} {} in step {source}, so it is left out{together}{remedy}", state.predicate());
            }
            OmissionReason::Ambiguous(versions) => {
                let (versions, repository) = (versions.join(", "), &from.repository);
                return write!(
                    f,
                    "{from} stays, because step {source} has the versions {versions}. Choose one with --image {repository}:TAG"
                );
            }
            OmissionReason::Left => {
                write!(f, "{to} is left out, because the target step has rolled it back or reverted it")
            }
            OmissionReason::Hotfix(it) => write!(f, "{it} stays, because it is a hotfix that step {source} never had"),
            OmissionReason::Lower => write!(f, "{from} stays, because it is newer than {}", to.version()),
            OmissionReason::OtherVariant => write!(f, "{from} stays, because it is another variant of that version"),
            OmissionReason::OtherLine => {
                write!(f, "{from} stays, because the step uses both major versions or variants")
            }
            OmissionReason::Merged => {
                write!(f, "{from} stays, because {to} would replace two versions in one Application")
            }
        }?;
        f.write_str(". To promote anyway, pass")?;
        change.iter().try_for_each(|image| write!(f, " {}", command!("--image {}", image)))
    }
}
