//! Determines how much of a rolled-back change a newer revision still contains, because that part may fail again.

use std::collections::BTreeMap;

use windlass_hub_core::command::Repetition;
use windlass_model::{ids::Digest, manifest::ResourceKey};
use windlass_protocol::message::ResourceRef;

/// The kinds that are assumed to be hooks that can fail. A bundle index has no annotations to identify real hooks.
const HOOK_KINDS: [&str; 3] = ["Job", "Pod", "Workflow"];

/// Returns how much of the change from `good` to `failed` is still present in `candidate`. After a failed sync, any
/// changed hook may be the fix, because the failing hook could have come from an earlier commit.
pub(super) fn repeats(
    good: &[ResourceRef],
    failed: &[ResourceRef],
    candidate: &[ResourceRef],
    failed_in_sync: bool,
) -> Repetition {
    let contents = |resources: &[ResourceRef]| -> BTreeMap<ResourceKey, Digest> {
        resources.iter().map(|resource| (resource.key.clone(), resource.digest)).collect()
    };
    let (good, failed, candidate) = (contents(good), contents(failed), contents(candidate));
    let changed = good.keys().chain(failed.keys()).filter(|object| good.get(object) != failed.get(object));
    let (standing, mended): (Vec<_>, Vec<_>) = changed.partition(|object| candidate.get(object) == failed.get(object));
    let mut hooks = failed.keys().chain(candidate.keys()).filter(|object| HOOK_KINDS.contains(&object.kind.as_str()));
    let mends_hook = failed_in_sync && hooks.any(|hook| candidate.get(hook) != failed.get(hook));
    match (standing.is_empty(), mended.is_empty() && !mends_hook) {
        (true, _) => Repetition::Nothing,
        (false, false) => Repetition::Part,
        (false, true) => Repetition::All,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn bundle(contents: &str) -> Vec<ResourceRef> {
        let resource = |text: &str| {
            let (name, content) = text.split_once('=').unwrap();
            let key = ResourceKey { name: name.to_owned(), ..ResourceKey::default() };
            ResourceRef { key, digest: Digest::of(content.as_bytes()), size: 1, sealed: false }
        };
        contents.split_whitespace().map(resource).collect()
    }

    #[test]
    fn only_resources_changed_by_the_failed_commit_are_compared() {
        use Repetition::{All, Nothing, Part};

        for (good, failed, candidate, expected) in [
            ("web=1 db=1", "web=bad db=1", "web=bad db=2", All),
            ("web=1 db=1", "web=bad db=1", "web=bad db=1 new=1", All),
            ("web=1 db=1", "web=bad db=1", "web=2 db=1", Nothing),
            ("web=1 db=1", "web=bad db=bad", "web=bad db=2", Part),
            ("web=1 db=1", "web=bad", "web=2", Part),
            ("web=1 db=1", "web=1", "web=2", All),
            ("web=1 db=1", "web=1", "web=1 db=1", Nothing),
            ("", "web=bad", "web=bad db=1", All),
            ("web=1 db=1", "db=1 web=1", "web=2 db=1", Nothing),
        ] {
            let [good, failed, candidate] = [good, failed, candidate].map(bundle);
            assert_eq!(repeats(&good, &failed, &candidate, false), expected, "{candidate:?}");
        }
    }
}
