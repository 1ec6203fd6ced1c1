//! Chooses the steps, Applications and versions of a promotion.

use anyhow::{Context as _, Result, bail};
use clap::Args;
pub(super) use windlass_decide::rollouts::images::{ApplicationImages, Promotion};
use windlass_decide::rollouts::images::{Choice, ChoiceRequest, ImageReport, OmissionReason, StepImages};

#[derive(Args, Debug, Default)]
pub(super) struct Selection {
    /// Step whose versions to promote
    #[arg(long, value_name = "STEP")]
    pub(super) from: String,
    /// Step that gets the versions; repeat it for steps that share their files [default: the next step]
    #[arg(long, value_name = "STEP")]
    pub(super) to: Vec<String>,
    /// Promote only this image or chart; add :TAG or @DIGEST to choose the version, even over a hotfix or a rollback (can
    /// be repeated)
    #[arg(long, value_name = "REPOSITORY")]
    pub(super) image: Vec<String>,
}

impl Selection {
    /// Returns the earlier step and the steps to change. A step with `groupBy` names all of its groups as a target, and
    /// the last one as the source.
    pub(super) fn steps<'r>(&self, report: &'r ImageReport) -> Result<(&'r StepImages, Vec<&'r StepImages>)> {
        let is_named = |step: &StepImages, name: &String| step.name == *name || step.policy_step == *name;
        let all = Vec::from_iter(report.steps.iter().map(|it| it.name.as_str())).join(", ");
        let place = report.steps.iter().rposition(|it| is_named(it, &self.from));
        let found = place.and_then(|place| report.steps.get(place..)?.split_first());
        let from = &self.from;
        let (source, later) = found.with_context(|| format!("--from {from}: the steps with Applications are {all}"))?;
        let next = later.first().with_context(|| format!("--from {from}: no step follows it; the steps are {all}"))?;
        if let Some(name) = self.to.iter().find(|name| !later.iter().any(|it| is_named(it, name))) {
            bail!("--to {name}: no such step follows {from}; the steps with Applications are {all}");
        }
        let default = if next.policy_step == source.policy_step { &next.name } else { &next.policy_step };
        let names = if self.to.is_empty() { std::slice::from_ref(default) } else { &self.to };
        Ok((source, later.iter().filter(|it| names.iter().any(|name| is_named(it, name))).collect()))
    }

    /// Returns the versions for the target steps, whose Applications have `images`.
    pub(super) fn choose(&self, report: &ImageReport, images: &ApplicationImages, force: bool) -> Result<Choice> {
        let (source, targets) = self.steps(report)?;
        Ok(ChoiceRequest { report, source, targets: &targets, images, named: &self.image, force }.choose()?)
    }

    /// Fails if an image that `--image` names gets no version, because the earlier step has no clear, verified one.
    pub(super) fn require_named(&self, choice: &Choice) -> Result<()> {
        let unserved = choice.omissions.iter().filter(|it| !choice.promotions.iter().any(|done| done.from == it.from));
        for omission in unserved.filter(|_| !self.image.is_empty()) {
            match omission.reason {
                OmissionReason::Unverified(state) if state.is_in_progress() => {
                    bail!("{omission}: pass --wait to wait for its verification, or --force");
                }
                OmissionReason::Unverified(_) => {
                    bail!("{omission}: choose another version with --image, or pass --force")
                }
                OmissionReason::Ambiguous(_) => bail!("{omission}"),
                OmissionReason::Left
                | OmissionReason::Hotfix(_)
                | OmissionReason::Lower
                | OmissionReason::OtherVariant
                | OmissionReason::OtherLine
                | OmissionReason::Merged => {}
            }
        }
        Ok(())
    }
}

/// Returns the images that Git specifies for the Applications of these steps, as far as the hub has read it.
pub(super) fn desired_images(steps: &[&StepImages]) -> ApplicationImages {
    steps.iter().flat_map(|step| step.desired_images()).collect()
}
