//! Tests of the phrase tables and of the translation of objects. `tests/legacy/wording.rs` checks real messages.

use std::{fs, path::Path};

use proptest::prelude::*;
use serde_json::{Value, json};
use windlass_model::resource::Kind;

use super::*;

/// Returns a pattern or replacement without its markers, and with a distinct value for each placeholder.
fn example(template: &str) -> String {
    template.trim_matches(['^', '~']).replace('|', "").replace('{', "<").replace('}', ">")
}

/// Returns the code of the crates that produce stored text, without tests and without this module.
fn product_source(path: &Path) -> String {
    let stem = path.file_stem().unwrap().to_str().unwrap();
    if stem == "tests" || stem == "wording" {
        return String::new();
    }
    if path.is_dir() {
        return fs::read_dir(path).unwrap().map(|entry| product_source(&entry.unwrap().path())).collect();
    }
    let text = fs::read_to_string(path).unwrap_or_default();
    let code = text.split("#[cfg(test)]\nmod tests {").next().unwrap();
    let lines = code.lines().map(str::trim_start).filter(|line| !line.starts_with("//"));
    // A backslash at the end of a line continues a string literal.
    lines.collect::<Vec<_>>().join("\n").replace("\\\n", "")
}

#[test]
fn every_entry_is_translated_once() {
    for (stored, plain) in entries() {
        let (message, plain) = (example(&stored), example(&plain));
        assert_eq!(translate(&message), plain, "{stored}");
        assert!(matches!(translate(&plain), Cow::Borrowed(_)), "the replacement contains a stored phrase: {plain}");
        if !stored.starts_with('^') {
            assert_eq!(translate(&format!("é: {message}; é")), format!("é: {plain}; é"));
        }
    }
}

#[test]
fn every_stored_phrase_occurs_in_the_source() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let source = [
        "src",
        "../core/src",
        "../ledger/src",
        "../rollout/src",
        "../../protocol/src",
        "../../protocol/model/src",
        "../../protocol/formats/src",
    ]
    .map(|path| product_source(&root.join(path)))
    .concat();
    for (stored, _) in entries() {
        let literals = stored.trim_matches(['^', '~']).split('{').map(|piece| piece.rsplit('}').next().unwrap());
        // The source builds a command apart from the sentence that quotes it.
        for literal in literals.flat_map(|literal| literal.split(['|', '`'])) {
            assert!(source.contains(literal), "{literal:?} of {stored:?} is not in the source");
        }
    }
}

#[test]
fn effects_are_translated_without_their_command() {
    for (_, stored, plain) in rollouts::EFFECTS {
        assert_eq!(translate_effect(stored), *plain);
        assert_eq!(translate_effect(plain), *plain);
    }
}

#[test]
fn a_composed_message_is_translated_clause_by_clause() {
    let stored = "went back to what ran before: step canary failed on argocd/a (ann went back from it); a person has synced \
                  it to argocd/b and 12 more all the same: windlass rollout retry argocd/r1 tries it again";
    let plain = "rolled back to the previous revision: step canary failed on argocd/a (ann rolled the Application back manually); a user \
                 has manually synced the change to argocd/b and 12 more anyway: `windlass rollout retry argocd/r1` retries \
                 the change";
    assert_eq!(translate(stored), plain);
    assert_eq!(
        translate("it is tried again as another rollout (r2)"),
        "the change is being retried in a new rollout (r2)"
    );
}

#[test]
fn stored_kubectl_commands_get_the_context_of_the_hub() {
    for (arguments, effect) in [
        ("edit rolloutpolicy a -n b", "mends it"),
        ("annotate appproject a -n b windlass.io/rollout-policy-", "releases it to everybody at once"),
        ("annotate appproject a -n b --overwrite 'c=d,e'", "allows the endpoint, if an administrator runs it"),
    ] {
        let wait = Wait::new("blocked").or(format!("kubectl {arguments}"), effect);
        let expected = format!("kubectl --context windlass {arguments}");
        assert!(translate(&wait.to_string()).contains(&expected), "{wait}");
        assert_eq!(translate_wait(translate_wait(wait)).ways[0].command, expected);
    }
}

#[test]
fn refusals_name_the_next_command() {
    for (stored, command) in [
        ("rollout argocd/r1: resume: nobody has paused it", "`windlass rollout approve argocd/r1`"),
        ("rollout argocd/r1: rollback: it is over", "`windlass app rollback NAME`"),
        ("rollout argocd/r1: skip: ann has paused it: resume it first", "`windlass rollout resume argocd/r1`"),
        ("rollout argocd/r1: skip: Ann Lee has paused it: resume it first", "`windlass rollout resume NAME`"),
    ] {
        assert!(translate(stored).contains(command), "{stored}");
    }
    assert!(!translate("rollout argocd/r1: abort: it is over").contains("git revert"));
}

#[test]
fn foreign_text_and_phrases_that_code_matches_on_are_kept() {
    for message in [
        "",
        "its sync failed: Job failed: it is over",
        "Degraded: admission webhook denied the request: ann said so",
        "hook failed: the clock goes back, and the job begins anew",
        "the deployment went back to what ran before",
        "went back to what ran beforehand",
        "Waiting for pruning confirmation of ConfigMap a",
        "waiting for completion of hook batch/Job/migrate, which cannot start",
        "the last sync of these manifests has not succeeded: commit 1 is to be synced again",
        "the object has been modified; please apply your changes to the latest version and try again",
    ] {
        assert!(matches!(translate(message), Cow::Borrowed(_)), "{message}");
    }
}

#[test]
fn long_repetitive_messages_are_kept() {
    for piece in ["(", "step ", "(check", "rollout a: ", "a"] {
        assert!(matches!(translate(&piece.repeat(20_000)), Cow::Borrowed(_)), "{piece}");
    }
}

fn application(message: &str) -> Value {
    json!({
        "spec": {"source": {"helm": {"valuesObject": {"message": "a newer change took its place", "status": {}}}}},
        "status": {
            "conditions": [{"type": "A", "message": "a \"quoted\" name"}, {"type": "B", "message": message}],
            "health": {"message": message},
            "operationState": {"message": message},
            "resources": [{"health": {"message": "a newer change took its place"}}],
        },
        "zone": 1,
    })
}

#[test]
fn only_status_messages_are_translated_and_writing_them_back_changes_nothing() {
    let message = "no word from the agent of cluster north since 2026-01-01T00:00:00Z";
    let (stored, shown) = (application(message), application(&translate(message)));
    assert_ne!(stored, shown);
    let text = stored.to_string().into();
    assert_eq!(translate_object_text(Kind::Application, &text), shown.to_string());
    assert!(matches!(translate_object_text(Kind::ConfigMap, &text), Cow::Borrowed(_)));

    let mut value = stored.clone();
    translate_status(Kind::Application, &mut value);
    assert_eq!(value, shown);
    restore_status(Kind::Application, &stored, &mut value);
    assert_eq!(value, stored);

    let mut edited = application("another message");
    restore_status(Kind::Application, &stored, &mut edited);
    assert_eq!(edited, application("another message"));
}

/// Generates messages that join stored phrases and other words with the separators that real messages use.
fn composed_message() -> impl Strategy<Value = String> {
    let phrases: Vec<String> = entries().iter().map(|(stored, _)| example(stored)).collect();
    let clause = prop_oneof![3 => proptest::sample::select(phrases), 1 => "[A-Z0-9é/]{1,8}"];
    let separator = proptest::sample::select(vec![": ", "; ", ", ", " (", ") "]);
    proptest::collection::vec((clause, separator), 1..6)
        .prop_map(|parts| parts.into_iter().map(|(clause, separator)| clause + separator).collect::<String>())
}

proptest! {
    #[test]
    fn translating_twice_changes_nothing(message in composed_message()) {
        let once = translate(&message).into_owned();
        prop_assert_eq!(translate(&once).into_owned(), once);
    }

    #[test]
    fn unrelated_text_is_unchanged(message in "(\\PC{0,12}[ :;,(]{1,2}){0,12}") {
        prop_assert!(matches!(translate(&message), Cow::Borrowed(_)));
    }
}
