//! Sets an inherited version in the target step's own files, by letting the hub plan the proposed overrides.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Result;
use windlass_decide::change_plan::ChangePlan;
use windlass_formats::command;

use super::{
    super::{
        checkout::Files,
        overrides::{HelmValues, Override, OverrideSearch, Setting},
    },
    Trials, VersionChange, compare_plans, problem,
};

/// The maximum number of overrides that are tried for one Application. Each trial has one for every Application.
const OVERRIDES_MAX: usize = 60;

impl Trials<'_> {
    /// Keeps the overrides that bring an Application closer to the new version, and change no other Application.
    /// Returns the next step if a committed archive may be what keeps an Application at the old version.
    pub(super) async fn add_overrides(
        &mut self,
        change: &VersionChange<'_>,
        inherited: &BTreeMap<String, HelmValues>,
    ) -> Result<Option<String>> {
        let (checkout, layout, from, to) = (&self.checkout, &self.layout, change.from, change.to);
        let proposed = OverrideSearch { checkout, layout, from, to, inherited }.propose(&self.unfinished(change));
        for round in 0..OVERRIDES_MAX {
            let unfinished = self.unfinished(change);
            let next = |name: &String| proposed.get(name)?.get(round);
            let tried = BTreeSet::from_iter(unfinished.iter().filter_map(next));
            if tried.is_empty() {
                break;
            }
            let Some((mut edited, mut plan)) = self.try_overrides(change, &tried).await? else { continue };
            let useful = BTreeSet::from_iter(self.advanced(change, &plan).iter().filter_map(next));
            if useful != tried {
                let Some(reduced) = self.try_overrides(change, &useful).await? else { continue };
                (edited, plan) = reduced;
            }
            let advanced = self.advanced(change, &plan);
            if advanced.is_empty() {
                continue;
            }
            let (_, others) = compare_plans(|| self.render_both(&edited), &change.permitted).await?;
            if !others.is_empty() {
                continue;
            }
            let is_upgraded = |name: &String| {
                next(name).is_some_and(|it| matches!(it.setting, Setting::Dependency { .. } | Setting::Lock(_)))
            };
            self.upgraded.extend(advanced.into_iter().filter(is_upgraded));
            (self.checkout.edited, self.plan) = (edited, plan);
        }
        let unfinished = self.unfinished(change);
        let mut remaining = unfinished.iter().filter_map(|name| proposed.get(name)).flatten();
        Ok(remaining.find_map(|it| it.committed_archive(&self.checkout)).map(|(directory, archive)| {
            format!(
                "{from} may come from the committed archive {archive}, which only Helm can replace. Set the \
                 dependency's version manually, run `{}`, and commit the result",
                command!("helm dependency update {}", directory)
            )
        }))
    }

    /// Returns the edited files and their plan, or `None` if the overrides change no file or cannot be rendered.
    async fn try_overrides(
        &mut self,
        change: &VersionChange<'_>,
        overrides: &BTreeSet<&Override>,
    ) -> Result<Option<(Files, ChangePlan)>> {
        let mut files = self.checkout.edited.clone();
        for Override { path, setting } in overrides.iter().copied() {
            let Some(old) = files.get(path).cloned().or_else(|| self.checkout.load(path)) else { continue };
            if let Some(new) = setting.apply(&old, change.to).filter(|new| *new != old) {
                files.insert(path.clone(), new);
            }
        }
        if files == self.checkout.edited {
            return Ok(None);
        }
        let plan = self.render(&files).await?;
        Ok(problem(&plan).is_none().then_some((files, plan)))
    }

    /// Returns the Applications that gain the new version or lose the old one in a plan, and get no third one.
    fn advanced(&self, change: &VersionChange<'_>, plan: &ChangePlan) -> BTreeSet<String> {
        let (before, after) = (self.images(), self.images_in(plan));
        let has_advanced = |name: &&String| {
            let Some((old, new)) = before.get(*name).zip(after.get(*name)) else { return false };
            let mut added = new.difference(old).filter(|it| it.has_repository_of(change.to));
            let has_gained = !old.contains(change.to) || (old.contains(change.from) && !new.contains(change.from));
            new.contains(change.to) && has_gained && added.all(|it| it == change.to)
        };
        change.applications.iter().filter(has_advanced).cloned().collect()
    }
}
