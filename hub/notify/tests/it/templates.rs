//! The queued form of notifications, and the variables of templates.

use std::sync::Arc;

use serde_json::{Value, json};
use windlass_notify::{
    AppDetails, CommitMetadata, LookupError, NoRepository, Notification, PrepareError, Repository, Settings,
};

use crate::harness::{ALWAYS, CENTRAL, HOOK, NOTHING, NOW, Timeline, healthy, map, render, secrets, settings};

/// Returns settings with the template `message`, and the notification that they queue for `application`.
fn queue(message: &str, application: Value) -> (Settings, Notification) {
    let template = json!({"message": message}).to_string();
    let trigger = ("trigger.always", "[{when: 'true', oncePer: secrets.token, send: [note]}]");
    let data = map(&[HOOK, trigger, ("template.note", &template), ("context", "floor: 3")]);
    let settings = Settings::parse(CENTRAL, &data, &secrets(&[("token", "hunter2-hunter2")]));
    let mut timeline = Timeline::new(settings).subscribe("always.hook", "ops");
    timeline.project = Some(json!({"metadata": {"name": "retail"}}));
    let stored = serde_json::to_string(&timeline.evaluate(application).notifications[0]).unwrap();
    assert!(!stored.contains("hunter2") && !stored.contains("104 117 110"), "{stored}");
    (timeline.central, serde_json::from_str(&stored).unwrap())
}

#[test]
fn templates_read_all_variables() {
    let (settings, notification) = queue(
        "{{.appProject.metadata.name}} {{.context.floor}} {{.context.notificationType}} {{.serviceType}} {{.recipient}} \
         {{toString .secrets.token}} {{call .strings.ToUpper .app.metadata.name}} {{(call .time.Now).Year}} \
         {{call .repo.FullNameByRepoURL \"git@example.com:a/b.git\"}}",
        healthy(),
    );
    assert_eq!(render(&settings, &notification), "retail 3 hook hook ops hunter2-hunter2 SHOP 2026 a/b");
}

#[test]
fn errors_do_not_contain_secrets() {
    for source in ["{{fail (toString .secrets.token)}}", "{{fail (print .secrets)}}"] {
        let (settings, notification) = queue(source, healthy());
        let error = settings.prepare(&notification, NOW, Arc::new(NoRepository)).unwrap_err().to_string();
        assert!(error.contains("template.note") && !error.contains("hunter2") && !error.contains("104"), "{error}");
    }
}

#[test]
fn resources_are_stored_only_for_templates_that_read_them() {
    let mut application = healthy();
    application["status"]["resources"] = json!([{"name": "cart"}]);
    assert!(!queue("{{.app.metadata.name}}", application.clone()).1.variables.to_string().contains("cart"));
    let (settings, notification) = queue("{{range .app.status.resources}}{{.name}}{{end}}", application);
    assert_eq!(render(&settings, &notification), "cart");
}

#[test]
fn a_later_message_wins_unless_it_is_empty() {
    let templates = [("template.a", "message: first"), ("template.b", "message: second"), ("template.c", "{}")];
    let trigger = (ALWAYS.0, "[{when: 'true', send: [a, b, c]}]");
    let mut timeline =
        Timeline::new(settings(&[&[HOOK, trigger], &templates[..]].concat())).subscribe("always.hook", "");
    let sent = timeline.evaluate(healthy()).notifications;
    assert_eq!(render(&timeline.central, &sent[0]), "second");
}

/// A repository with one commit, or one whose lookups never finish.
struct OneCommit {
    is_fetched: bool,
}

impl Repository for OneCommit {
    fn commit_metadata(&self, _: &Value, revision: &str) -> Result<CommitMetadata, LookupError> {
        let commit = CommitMetadata {
            message: format!("Fix {revision}"),
            author: "Ada".into(),
            date: NOW,
            tags: vec!["v1".into()],
        };
        self.is_fetched.then_some(commit).ok_or(LookupError::Pending)
    }

    fn app_details(&self, application: &Value) -> Result<AppDetails, LookupError> {
        let defaults = [("tag", "1.0"), ("port", "80")].map(|(name, value)| (name.to_owned(), value.to_owned()));
        Ok(AppDetails { helm_parameters: defaults.to_vec(), ..NoRepository.app_details(application)? })
    }
}

#[test]
fn templates_read_the_repository() {
    let mut application = healthy();
    application["spec"]["source"] = json!({"helm": {"parameters": [{"name": "tag", "value": "2.0"}]}});
    let (settings, notification) = queue(
        "{{with call .repo.GetCommitMetadata .app.status.sync.revision}}{{.Author}}: {{.Message}} {{.Tags}} \
         {{.Date.Year}}{{end}} {{with call .repo.GetAppDetails}}{{.Type}} {{.Helm.GetParameterValueByName \"tag\"}} \
         {{.Helm.GetParameterValueByName \"port\"}}{{end}}",
        application,
    );
    let prepare = |is_fetched| settings.prepare(&notification, NOW, Arc::new(OneCommit { is_fetched }));
    assert_eq!(prepare(false).unwrap_err(), PrepareError::Pending);
    assert_eq!(prepare(true).unwrap().message.text, "Ada: Fix c1 [v1] 2026 Helm 2.0 80");
}

#[test]
fn a_pending_lookup_does_not_make_a_condition_false() {
    let trigger = ("trigger.t", "[{when: \"repo.GetCommitMetadata('c1').Author == 'Ada'\", send: [app-created]}]");
    let mut timeline = Timeline::new(settings(&[HOOK, trigger])).subscribe("t.hook", "");
    timeline.repository = Arc::new(OneCommit { is_fetched: true });
    assert_eq!(timeline.triggers(healthy()), ["t"]);
    timeline.repository = Arc::new(OneCommit { is_fetched: false });
    assert!(timeline.evaluate(healthy()).is_incomplete);
    timeline.repository = Arc::new(OneCommit { is_fetched: true });
    assert_eq!(timeline.triggers(healthy()), NOTHING);
}

#[test]
fn a_digest_counts_each_trigger_and_names_the_first_subjects() {
    let (settings, first) = queue("", healthy());
    let other = |index| Notification { trigger: "on-deployed".into(), subject: format!("s{index}"), ..first.clone() };
    let storm: Vec<Notification> = (0..25).map(other).chain([first.clone()]).collect();
    let text = render(&settings, &Notification::summarize(&storm).unwrap());
    let start = "Windlass has grouped 26 notifications.\nalways (1): Application team/shop\non-deployed (25): s0, s1,";
    assert!(text.starts_with(start) && text.ends_with("s19 and 5 more"), "{text}");
}
