//! Makes the edits of many simple promotions with three plans, because each plan costs as much as all Applications.
//!
//! Invariant: the edits are kept only if they change exactly the promoted images. Every other promotion, and every refusal,
//! is left to [`Trials::promote`].

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use windlass_decide::rollouts::images::Image;

use super::{Trials, compare_plans, problem};
use crate::command::image::{
    checkout::VersionPlace,
    selection::{ApplicationImages, Promotion},
};

/// The number of promotions from which the additional plans pay off.
const PROMOTIONS_MIN: usize = 4;

/// The images that have each tag, with their Applications.
type TagUsers<'a> = BTreeMap<&'a str, BTreeSet<(&'a String, &'a String)>>;

impl Trials<'_> {
    /// Promotes the tags that are set in their Applications' own files. Returns the positions of those `candidates`.
    pub(in crate::command::image) async fn promote_together(&mut self, candidates: &[Promotion]) -> BTreeSet<usize> {
        // The promotion concerned meets the same error again, and reports it.
        self.try_together(candidates).await.unwrap_or_default()
    }

    async fn try_together(&mut self, candidates: &[Promotion]) -> Result<BTreeSet<usize>> {
        let before = self.images();
        let simple = simple_promotions(candidates, &before);
        if simple.len() < PROMOTIONS_MIN {
            return Ok(BTreeSet::new());
        }
        let located = self.locate_together(&simple).await?;
        let (mut edits, mut expected, mut intended) = (BTreeMap::new(), before, BTreeSet::new());
        for (_, Promotion { from, to, applications, .. }, places) in &located {
            edits.extend(places.iter().map(|place| (place.clone(), (from.tag.as_str(), to.tag.clone()))));
            for name in applications {
                let images = expected.entry(name.clone()).or_default();
                images.remove(from);
                images.insert(to.clone());
                intended.insert(name.clone());
            }
        }
        if edits.is_empty() {
            return Ok(BTreeSet::new());
        }
        let edited = self.checkout.with_all(&edits);
        let (plan, others) = compare_plans(|| self.render_both(&edited), &intended).await?;
        if problem(&plan).is_some() || !others.is_empty() || self.images_in(&plan) != expected {
            return Ok(BTreeSet::new());
        }
        (self.checkout.edited, self.plan) = (edited, plan);
        for (_, promotion, places) in &located {
            places.iter().for_each(|place| self.uploads.record(place.path.clone(), &promotion.applications));
        }
        Ok(located.into_iter().map(|(position, ..)| position).collect())
    }

    /// Gives each place of an old tag a version of its own. Returns the promotions whose places set no other image.
    async fn locate_together<'p>(
        &mut self,
        promotions: &[(usize, &'p Promotion)],
    ) -> Result<Vec<(usize, &'p Promotion, Vec<VersionPlace>)>> {
        let found = self.checkout.find_all(&promotions.iter().map(|(_, it)| it.from.tag.as_str()).collect())?;
        let marked = found.into_iter().enumerate().map(|(at, (place, old))| (place, (old, format!("{old}-w{at}w"))));
        let markers: BTreeMap<VersionPlace, (&str, String)> = marked.collect();
        let plan = self.render(&self.checkout.with_all(&markers)).await?;
        if problem(&plan).is_some() || plan.summary.deleted != self.plan.summary.deleted {
            return Ok(Vec::new());
        }
        let (images, mut users) = (self.images_in(&plan), TagUsers::new());
        for (name, image) in images.iter().flat_map(|(name, images)| images.iter().map(move |image| (name, image))) {
            users.entry(&image.tag).or_default().insert((name, &image.repository));
        }
        let by_marker: BTreeMap<&str, (&VersionPlace, &str)> =
            markers.iter().map(|(place, (old, marker))| (marker.as_str(), (place, *old))).collect();
        let places = |Promotion { from, applications, .. }: &Promotion| {
            let mut places = BTreeSet::new();
            for name in applications {
                for image in images.get(name)?.iter().filter(|image| image.has_repository_of(from)) {
                    let (place, _) = by_marker.get(image.tag.as_str()).filter(|(_, old)| *old == from.tag)?;
                    let is_own = |(name, repository): &(&String, &String)| {
                        applications.contains(*name) && **repository == from.repository
                    };
                    // An edit of a chart's own file may need a new lock file.
                    let is_plain =
                        || !place.path.ends_with("Chart.yaml") && !self.layout.is_inherited(&place.path, applications);
                    if places.insert(*place) && !(is_plain() && users.get(image.tag.as_str())?.iter().all(is_own)) {
                        return None;
                    }
                }
            }
            (!places.is_empty()).then(|| places.into_iter().cloned().collect())
        };
        Ok(promotions.iter().filter_map(|&(position, it)| Some((position, it, places(it)?))).collect())
    }
}

/// Returns the promotions from one tag to another, with their positions. A new chart or digest may change other images of
/// its Applications, so the order of their promotions matters.
fn simple_promotions<'p>(candidates: &'p [Promotion], images: &ApplicationImages) -> Vec<(usize, &'p Promotion)> {
    let is_tag = |image: &Image| !image.chart && image.digest.is_empty() && !image.tag.is_empty();
    let is_simple =
        |it: &Promotion| is_tag(&it.from) && is_tag(&it.to) && super::replacements(&it.from, &it.to).is_ok();
    let ordered: BTreeSet<&String> =
        candidates.iter().filter(|it| !is_simple(it)).flat_map(|it| &it.applications).collect();
    let is_ready = |it: &Promotion, name: &String| {
        !ordered.contains(name) && images.get(name).is_some_and(|images| images.contains(&it.from))
    };
    candidates.iter().enumerate().filter(|(_, it)| it.applications.iter().all(|name| is_ready(it, name))).collect()
}
