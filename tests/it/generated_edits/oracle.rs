//! Plays each edit with plain server-side applies, and compares Windlass's objects with the results.

use anyhow::{Context as _, Result, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use serde_json::{Value, json};
use windlass_test_support::Edit;

use super::{
    exceptions::{as_applied, as_generated, comparable, stays_out_of_sync},
    server::{KUBECTL_MANAGERS, REQUESTS_MAX, Server, text},
    tally::{Tally, until_none},
};

const MANAGER: &str = "oracle";

/// The commits, in their order. The second makes every edit, and the third reverts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Commit {
    Created,
    Edited,
    Reverted,
}

/// An edit that the API server accepts, with the objects that it must lead to.
#[derive(Clone, Debug)]
pub(super) struct Case {
    /// The name of the copy that Windlass manages.
    pub(super) name: String,
    pub(super) edit: Edit,
    created: Value,
    edited: Value,
    reverted: Value,
    /// The field manager that makes the edit manually, after the last commit.
    manager: &'static str,
    /// The object after that edit and another apply. It is `None` if that apply changes nothing, because Git does not
    /// set the field.
    healed: Option<Value>,
}

impl Case {
    pub(super) fn manifest(&self, commit: Commit) -> Value {
        named(if commit == Commit::Edited { &self.edit.after } else { &self.edit.before }, &self.name)
    }

    /// Returns the case for a copy that an ApplicationSet generates.
    pub(super) fn generated(&self) -> Self {
        Self { name: format!("generated-{}", self.name), edited: as_generated(&self.edited), ..self.clone() }
    }

    /// Returns whether the edit changes the stored object. Adding a default value does not.
    pub(super) fn has_effect(&self) -> bool {
        self.created != self.edited
    }

    pub(super) fn stays_out_of_sync(&self, commit: Commit) -> bool {
        stays_out_of_sync(&self.manifest(commit), self.expected(commit))
    }

    pub(super) fn describe(&self, commit: Commit) -> String {
        let edit = if commit == Commit::Reverted { self.edit.reversed() } else { self.edit.clone() };
        describe(&self.name, &edit)
    }

    const fn expected(&self, commit: Commit) -> &Value {
        match commit {
            Commit::Created => &self.created,
            Commit::Edited => &self.edited,
            Commit::Reverted => &self.reverted,
        }
    }
}

pub(super) fn describe(name: &str, edit: &Edit) -> String {
    format!("{} {name}: {edit}", text(&edit.before["kind"]))
}

/// Returns a manifest with a name. Few copies become healthy, so their health must not block a sync or a rollout.
pub(super) fn named(manifest: &Value, name: &str) -> Value {
    let mut manifest = manifest.clone();
    manifest["metadata"]["name"] = json!(name);
    manifest["metadata"]["annotations"]["argocd.argoproj.io/ignore-healthcheck"] = json!("true");
    manifest
}

/// Returns the cases of the edits that `server` accepts in both directions.
pub(super) async fn play(server: &Server, edits: Vec<Edit>) -> Result<Vec<Case>> {
    let count = edits.len();
    let played = stream::iter(edits.into_iter().enumerate()).map(|(number, edit)| play_one(server, number, edit));
    let cases: Vec<Option<Case>> = played.buffered(REQUESTS_MAX).try_collect().await?;
    let cases = Vec::from_iter(cases.into_iter().flatten());
    println!("measured: the server accepts {} of {count} generated edits", cases.len());
    ensure!(cases.len() > count / 3, "the server rejects most edits, so a sample is probably invalid");
    Ok(cases)
}

async fn play_one(server: &Server, number: usize, edit: Edit) -> Result<Option<Case>> {
    let [before, after] = [&edit.before, &edit.after].map(|manifest| named(manifest, &format!("plain-{number}")));
    let apply = async |manifest| anyhow::Ok(server.apply(&as_applied(manifest), MANAGER).await?.map(comparable));
    let Some(created) = apply(&before).await? else { return Ok(None) };
    let Some(edited) = apply(&after).await? else { return Ok(None) };
    let Some(reverted) = apply(&before).await? else { return Ok(None) };
    let manager = KUBECTL_MANAGERS[number % KUBECTL_MANAGERS.len()];
    let healed = match server.edit(&edit, &after, manager).await?.map(comparable).filter(|it| *it != reverted) {
        Some(drifted) => apply(&before).await?.filter(|healed| *healed != drifted),
        None => None,
    };
    Ok(Some(Case { name: format!("edit-{number}"), edit, created, edited, reverted, manager, healed }))
}

/// Returns the cases whose objects differ from the oracle's after a commit, each with the difference.
pub(super) async fn differences<'a>(
    server: &Server,
    cases: &[&'a Case],
    commit: Commit,
) -> Result<Vec<(&'a Case, String)>> {
    compare(server, cases, |case| [case.expected(commit); 2]).await
}

/// Records the edits that a commit has not delivered, and returns the other cases.
pub(super) async fn check_arrival<'a>(
    server: &Server,
    cases: &[&'a Case],
    (commit, check): (Commit, &str),
    tally: &mut Tally,
) -> Result<Vec<&'a Case>> {
    let lost = differences(server, cases, commit).await?;
    tally.record(check, cases.len(), lost.iter().map(|(case, how)| format!("{}; {how}", case.describe(commit))));
    Ok(cases.iter().copied().filter(|case| lost.iter().all(|(it, _)| it.name != case.name)).collect())
}

/// Makes the edits manually where they change a field that Git sets, and returns those cases.
pub(super) async fn edit_manually<'a>(server: &Server, cases: &[&'a Case]) -> Result<Vec<&'a Case>> {
    let edit = async |case: &'a Case| {
        let stored = server.edit(&case.edit, &case.manifest(Commit::Edited), case.manager).await?;
        stored.map(|_| case).with_context(|| format!("only the oracle accepts {}", case.describe(Commit::Edited)))
    };
    let drifting = cases.iter().copied().filter(|case| case.healed.is_some());
    stream::iter(drifting).map(edit).buffered(REQUESTS_MAX).try_collect().await
}

/// Waits for self-heal, and records the manual edits that remain.
///
/// An apply keeps an item or a key that the edit has added. Windlass may also restore the object completely.
pub(super) async fn check_healing(server: &Server, cases: &[&Case], check: &str, tally: &mut Tally) -> Result<()> {
    let unhealed = until_none(async || {
        compare(server, cases, |case| [case.healed.as_ref().unwrap_or(&case.reverted), &case.reverted]).await
    });
    let describe =
        |(case, how): (&Case, String)| format!("{} by {}; {how}", case.describe(Commit::Edited), case.manager);
    tally.record(check, cases.len(), unhealed.await?.into_iter().map(describe));
    Ok(())
}

async fn compare<'a>(
    server: &Server,
    cases: &[&'a Case],
    accepted: impl Fn(&'a Case) -> [&'a Value; 2],
) -> Result<Vec<(&'a Case, String)>> {
    let mut objects = server.list(cases.iter().map(|case| &case.edit.before)).await?;
    let differing = cases.iter().copied().filter_map(|case| {
        let Some(found) = objects.remove(&case.name).map(comparable) else {
            return Some((case, "the object does not exist".to_owned()));
        };
        let accepted = accepted(case);
        (!accepted.contains(&&found)).then(|| (case, format!("it lacks {}", json_patch::diff(&found, accepted[0]))))
    });
    Ok(differing.collect())
}
