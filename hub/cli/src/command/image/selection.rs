//! Chooses the steps, Applications and versions of a promotion.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, BTreeSet},
};

use anyhow::{Context as _, Result, bail, ensure};
use clap::Args;
use serde::Serialize;
use windlass_decide::images::{Image, ImageReport, ImageState, StepImage, StepImages};

use super::listed;

/// The images and charts of each Application.
pub(super) type ApplicationImages = BTreeMap<String, BTreeSet<Image>>;

#[derive(Args, Debug, Default)]
pub(super) struct Selection {
    /// Step whose versions to promote
    #[arg(long, value_name = "STEP")]
    pub(super) from: String,
    /// Step that gets the versions; repeat it for steps that share their files [default: the next step]
    #[arg(long, value_name = "STEP")]
    pub(super) to: Vec<String>,
    /// Promote only this image or chart; add :TAG or @DIGEST to choose the version (can be repeated)
    #[arg(long, value_name = "REPOSITORY")]
    pub(super) image: Vec<String>,
}

/// The replacement of one version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Promotion {
    pub(super) from: Image,
    pub(super) to: Image,
    /// The state of `to` in the earlier step.
    pub(super) state: ImageState,
    pub(super) applications: BTreeSet<String>,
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

    /// Returns the replacements that give `targets` the versions of `source`, charts first.
    pub(super) fn promotions(&self, source: &StepImages, targets: &ApplicationImages) -> Result<Vec<Promotion>> {
        let offered = self.offered(source, targets)?;
        let mut users: BTreeMap<&Image, BTreeSet<String>> = BTreeMap::new();
        for (name, images) in targets {
            images.iter().for_each(|image| _ = users.entry(image).or_default().insert(name.clone()));
        }
        let mut promotions = Vec::new();
        for (from, applications) in users {
            let mut versions = Vec::from_iter(offered.iter().filter(|it| it.image.has_repository_of(from)));
            // Two services can use different major versions of one image, such as a database.
            if versions.iter().any(|it| has_same_major(&it.image, from)) {
                versions.retain(|it| {
                    has_same_major(&it.image, from)
                        || !targets.values().flatten().any(|used| has_same_major(used, &it.image))
                });
            }
            // A version that both steps have is not the replacement of another one, unless it is the only version.
            let is_new = |it: &&&&StepImage| !targets.values().any(|images| images.contains(&it.image));
            let is_current =
                versions.iter().any(|it| it.image == *from || (!from.digest.is_empty() && it.image.refers_to(from)));
            match (versions.as_slice(), Vec::from_iter(versions.iter().filter(is_new)).as_slice()) {
                _ if is_current => {}
                ([], _) => {}
                ([only], _) | (_, &[only]) => {
                    promotions.push(Promotion {
                        from: from.clone(),
                        to: only.image.clone(),
                        state: only.state,
                        applications,
                    });
                }
                _ => bail!(
                    "cannot replace {from}: step {} has the versions {}. Choose one with --image {}:TAG",
                    source.name,
                    listed(versions.iter().map(|it| it.image.version())),
                    from.repository
                ),
            }
        }
        // An Application with two versions of one repository needs both, unless the user has chosen the version.
        for one in promotions.iter().filter(|it| !self.is_chosen(&it.to)) {
            let is_merged = |it: &&Promotion| {
                it.to == one.to && it.from != one.from && !it.applications.is_disjoint(&one.applications)
            };
            if let Some(other) = promotions.iter().find(is_merged) {
                bail!(
                    "{0} would replace both {1} and {2} in one Application: confirm that with --image {0}",
                    one.to,
                    one.from,
                    other.from
                );
            }
        }
        promotions.sort_by_key(|it| !it.to.chart);
        Ok(promotions)
    }

    fn is_chosen(&self, image: &Image) -> bool {
        self.image.iter().any(|text| Image::parse(text).refers_to(image))
    }

    /// Returns the warning for a replacement that is left out, because it is probably not meant.
    pub(super) fn doubt(&self, Promotion { from, to, .. }: &Promotion, targets: &ApplicationImages) -> Option<String> {
        let (old, new) = TagParts::of(from).zip(TagParts::of(to)).filter(|_| !self.is_chosen(to))?;
        let order = new.numbers.iter().zip(&old.numbers).map(|(new, old)| new.cmp(old)).find(|it| it.is_ne());
        let is_other_variant = old.variant != new.variant && !PRERELEASES.contains(&old.variant);
        // A tag of one bare number is usually a build number.
        let has_major = old.numbers.len() > 1 || !old.variant.is_empty();
        let is_other_line = (has_major && old.numbers.first() != new.numbers.first())
            || (is_other_variant && !old.variant.is_empty() && !new.variant.is_empty());
        let mut used = targets.values().flatten().filter(|it| it.has_repository_of(to)).filter_map(TagParts::of);
        let why = if order.is_some_and(Ordering::is_lt) {
            "it is newer"
        } else if order.is_none() && is_other_variant {
            "it is another variant of that version"
        } else if is_other_line && used.any(|it| (it.numbers.first(), it.variant) == (new.numbers.first(), new.variant))
        {
            "the step uses both major versions or variants"
        } else {
            return None;
        };
        Some(format!("Warning: {from} stays, because {why}. To replace it, pass --image {to}"))
    }

    /// Returns the versions that Git specifies for the earlier step, or those that `--image` selects.
    fn offered<'r>(&self, source: &'r StepImages, targets: &ApplicationImages) -> Result<Vec<&'r StepImage>> {
        let is_selected = |text: &String, it: &StepImage| {
            let wanted = Image { chart: it.image.chart, ..Image::parse(text) };
            match wanted.version().is_empty() {
                true => wanted.has_repository_of(&it.image) && !it.desired_by.is_empty(),
                false => wanted.refers_to(&it.image),
            }
        };
        for text in &self.image {
            let found = source.images.iter().find(|it| is_selected(text, it));
            let found = found.with_context(|| {
                format!("--image {text}: step {} does not have it; see `windlass image list`", source.name)
            })?;
            let is_used = targets.values().flatten().any(|image| image.has_repository_of(&found.image));
            ensure!(is_used, "--image {text}: the target step does not use it; choose another step with --to");
        }
        let offered = source.images.iter().filter(|it| match self.image.as_slice() {
            [] => !it.desired_by.is_empty(),
            texts => texts.iter().any(|text| is_selected(text, it)),
        });
        Ok(offered.collect())
    }
}

/// The variants that precede their version.
const PRERELEASES: [&str; 5] = ["alpha", "beta", "rc", "pre", "dev"];
/// The length from which a tag of only digits may be a commit, which has no order.
const COMMIT_DIGITS_MIN: usize = 7;

/// The parts of a tag such as `v1.25-alpine3`.
struct TagParts<'a> {
    numbers: Vec<u64>,
    /// The first word after the numbers, without its digits. Empty if that may be a commit.
    variant: &'a str,
}

impl<'a> TagParts<'a> {
    fn of(image: &'a Image) -> Option<Self> {
        let (version, suffix) = image.tag.split_once(['-', '+', '_']).unwrap_or((&image.tag, ""));
        let numbers = version.trim_start_matches('v').split('.').map(|it| it.parse().ok()).collect::<Option<_>>()?;
        let word = suffix.split(['-', '.']).next().unwrap_or_default();
        let is_commit = word.trim_start_matches('g').chars().all(|c| c.is_ascii_hexdigit());
        let variant = if is_commit { "" } else { word.trim_end_matches(|c: char| c.is_ascii_digit()) };
        (version.contains('.') || version.len() < COMMIT_DIGITS_MIN).then_some(Self { numbers, variant })
    }
}

fn has_same_major(one: &Image, other: &Image) -> bool {
    let both = one.tag.split_once('.').zip(other.tag.split_once('.'));
    one.has_repository_of(other) && both.is_some_and(|((one, _), (other, _))| one == other)
}

/// Returns the images that Git specifies for the Applications of these steps, as far as the hub has read it.
pub(super) fn desired_images(steps: &[&StepImages]) -> ApplicationImages {
    let mut all = ApplicationImages::new();
    for it in steps.iter().flat_map(|step| &step.images) {
        it.desired_by.iter().for_each(|name| _ = all.entry(name.clone()).or_default().insert(it.image.clone()));
    }
    all
}
