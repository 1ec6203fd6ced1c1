//! Makes the edits of all promotions, and leaves out those that are refused.
//!
//! Invariant: a refusal stops only the promotion concerned and those that must move with it, in the Applications concerned.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Result, anyhow};
use windlass_decide::rollouts::images::Image;

use super::{
    applications::StepApplications,
    chart_lock::update_locks,
    checkout::Files,
    listed,
    selection::{ApplicationImages, Promotion},
    trials::{TrialFailure, Trials, VersionNotFound},
};
use crate::{client::ApiError, output::Output};

/// A promotion that some of its Applications cannot get.
struct Refusal {
    /// The promotion, with only those Applications.
    promotion: Promotion,
    error: anyhow::Error,
}

impl Refusal {
    /// Refuses a promotion for its Applications that are affected, or for all of them if none is.
    fn new(promotion: &Promotion, is_affected: impl Fn(&String) -> bool, error: anyhow::Error) -> Box<Self> {
        let mut promotion = promotion.clone();
        if promotion.applications.iter().any(&is_affected) {
            promotion.applications.retain(is_affected);
        }
        Box::new(Self { promotion, error })
    }

    fn into_error(self) -> anyhow::Error {
        self.error.context(format!("cannot promote {}, so no file was written", self.promotion.to))
    }
}

/// Makes the edits. Returns the promotions that they achieve, and a message for each that a [`TrialFailure`] has prevented.
///
/// A refusal is an error only if the user has named the images, or if no promotion remains.
pub(super) async fn edit_files(
    mut candidates: Vec<Promotion>,
    are_named: bool,
    applications: &StepApplications,
    trials: &mut Trials<'_>,
    output: &mut Output,
) -> Result<(Vec<Promotion>, Vec<String>)> {
    let (unedited, mut refusals) = (trials.save(), Vec::new());
    // Each further pass has fewer candidates.
    loop {
        let (mut promotions, mut refused) = (Vec::new(), Vec::new());
        let finished = trials.promote_together(&candidates).await;
        for (position, it) in candidates.iter().enumerate() {
            if finished.contains(&position) {
                promotions.push(it.clone());
                continue;
            }
            let saved = trials.save();
            let Err(refusal) = edit(it, &candidates, trials).await else {
                promotions.push(it.clone());
                continue;
            };
            trials.restore(saved);
            if refusal.error.is::<VersionNotFound>() && applications.are_elsewhere(&it.applications) {
                let (to, names) = (&it.to, listed(&it.applications));
                output.print_message(format!(
                    "Warning: {to} is left out. Promote it in a checkout of the repository of {names}."
                ));
            } else if are_named || refusal.error.is::<ApiError>() {
                return Err(refusal.into_error());
            } else {
                promotions.push(it.clone());
                refused.push(refusal);
            }
        }
        candidates = promotions;
        if refused.is_empty() {
            let images = trials.images();
            refused.extend(candidates.iter().filter_map(|it| refuse_if_missing(it, &images)));
        }
        if refused.is_empty() {
            break;
        }
        trials.restore(unedited.clone());
        for refusal in refused {
            if are_named {
                return Err(refusal.into_error());
            }
            refusals.push((withdraw(&mut candidates, &refusal.promotion), refusal));
        }
    }
    let (mut refusals, mut failures) = (refusals.into_iter(), Vec::new());
    let fatal = if candidates.is_empty() { refusals.next() } else { None };
    for (others, refusal) in refusals {
        let (to, names, error) = (&refusal.promotion.to, listed(&refusal.promotion.applications), &refusal.error);
        let together = if others.is_empty() { String::new() } else { format!(", together with {}", listed(others)) };
        if error.is::<TrialFailure>() && fatal.is_none() {
            failures.push(format!("cannot promote {to} for {names}{together}: {error:#}"));
        } else {
            output.print_message(format!("Warning: {to} is left out for {names}{together}: {error:#}."));
        }
    }
    match fatal {
        Some((_, refusal)) => Err(refusal.into_error()),
        None => Ok((candidates, failures)),
    }
}

/// Makes the edits of one promotion. They may change another image only as one of the `candidates` does.
async fn edit(promotion: &Promotion, candidates: &[Promotion], trials: &mut Trials<'_>) -> Result<(), Box<Refusal>> {
    let Promotion { from, to, .. } = promotion;
    let (files, images) = (trials.checkout.edited.clone(), trials.images());
    // One value can set the version in several Applications, as for a server and its worker.
    let alike = candidates.iter().filter(|it| it.from.version() == from.version() && it.to.version() == to.version());
    let permitted: BTreeSet<String> = alike.flat_map(|it| it.applications.iter().cloned()).collect();
    if let Err(error) = trials.promote(promotion, permitted.clone()).await {
        let images = trials.images();
        let is_unfinished = |name: &String| images.get(name).is_some_and(|it| it.contains(from) || !it.contains(to));
        return Err(Refusal::new(promotion, is_unfinished, error));
    }
    let (before, after) = trials.compared_with(images);
    let effects = side_effects(candidates, &before, &after);
    if let Some((name, repository)) = effects.first_key_value() {
        let paths = listed(trials.checkout.changes_since(&files).into_iter().map(|(path, ..)| path));
        let error = anyhow!(
            "a version in {paths} is shared or ambiguous: {repository} would change too in {name}. Promote the images \
             together, or give each a value of its own"
        );
        return Err(Refusal::new(promotion, |name| effects.contains_key(name), error));
    }
    lock_charts(promotion, &files, trials)?;
    trials.record_edits(&files, &permitted);
    Ok(())
}

fn lock_charts(promotion: &Promotion, before: &Files, trials: &mut Trials<'_>) -> Result<(), Box<Refusal>> {
    let errors = update_locks(&mut trials.checkout, before);
    let readers = trials.layout.targets.iter().filter(|it| errors.keys().any(|chart| it.reads(chart)));
    let readers = BTreeSet::from_iter(readers.map(|it| &it.application));
    match errors.into_values().next() {
        Some(error) => Err(Refusal::new(promotion, |name| readers.contains(name), error)),
        None => Ok(()),
    }
}

/// Returns a repository for each Application in which an image changes without a promotion. A new chart brings its own
/// images.
pub(super) fn side_effects(
    promotions: &[Promotion],
    before: &ApplicationImages,
    after: &ApplicationImages,
) -> BTreeMap<String, String> {
    let find = |(name, old): (&String, &BTreeSet<Image>)| {
        let own = || promotions.iter().filter(|it| it.applications.contains(name));
        let is_expected =
            |image: &Image| own().any(|it| it.from == *image || it.to == *image || (it.to.chart && !image.chart));
        let other = after.get(name)?.symmetric_difference(old).find(|image| !is_expected(image))?;
        Some((name.clone(), other.repository.clone()))
    };
    before.iter().filter_map(find).collect()
}

/// Refuses a promotion for the Applications in which the edit of another one has replaced its image.
fn refuse_if_missing(promotion: &Promotion, images: &ApplicationImages) -> Option<Box<Refusal>> {
    let is_missing = |name: &String| images.get(name).is_some_and(|it| !it.contains(&promotion.to));
    promotion.applications.iter().any(is_missing).then(|| {
        let error = anyhow!(
            "the edit for another image or chart replaces {} with another version. Promote that one first with --image, \
             or give each a value of its own",
            promotion.from
        );
        Refusal::new(promotion, is_missing, error)
    })
}

/// Removes a refused promotion from the candidates, and those that must move with it. Returns the versions of the latter.
fn withdraw(candidates: &mut Vec<Promotion>, refused: &Promotion) -> BTreeSet<Image> {
    let mut others = BTreeSet::new();
    for it in candidates.iter_mut() {
        for name in refused.applications.iter().filter(|name| it.groups.get(*name) == refused.groups.get(*name)) {
            if it.applications.remove(name) && it.to != refused.to {
                others.insert(it.to.clone());
            }
        }
    }
    candidates.retain(|it| !it.applications.is_empty());
    others
}
