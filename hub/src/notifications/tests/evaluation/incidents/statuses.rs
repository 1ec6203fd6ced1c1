//! Tests that a recovery ends a commit status under every name that the installation has had.

use super::*;

pub(super) const API: &str = "https://api.github.test";
const LABEL: &str = "{{with .context.statusPrefix}}{{.}}{{else}}cd{{end}}/{{.app.metadata.name}}";
/// The label under which another installation has set its failure.
const NEIGHBOUR: &str = "cd/a0 (neighbour)";

/// The statuses of one commit.
#[derive(Default)]
pub(super) struct Github {
    /// All statuses, oldest first.
    history: Vec<Value>,
    returns_no_statuses: bool,
}

impl Github {
    pub(super) fn respond(&mut self, request: &Request) -> Value {
        if request.method == "POST" {
            self.history.push(serde_json::from_str(&request.body).unwrap());
        }
        if request.method == "POST" || self.returns_no_statuses {
            return Value::Null;
        }
        if request.url.contains("/statuses?") {
            return self.history.iter().rev().cloned().collect();
        }
        let statuses: Vec<&Value> = self.newest().into_values().collect();
        let state = if self.failed_labels().is_empty() { "success" } else { "failure" };
        json!({"state": state, "total_count": statuses.len(), "statuses": statuses})
    }

    fn newest(&self) -> BTreeMap<&str, &Value> {
        self.history.iter().map(|status| (status["context"].as_str().unwrap(), status)).collect()
    }

    fn failed_labels(&self) -> Vec<&str> {
        self.newest().into_iter().filter(|(_, status)| status["state"] == "failure").map(|(label, _)| label).collect()
    }
}

impl World {
    /// Sends only commit statuses, as the installation `siteNUMBER`. With `has_prefix`, its labels are its own.
    fn send_statuses(&mut self, (number, has_prefix): (u8, bool)) {
        let template = |state: &str| {
            let status = json!({"state": state, "label": LABEL});
            let part = json!({"repoURLPath": "https://git.test/a/b", "revisionPath": "c0ffee", "status": status});
            json!({"message": state, "github": part}).to_string()
        };
        let trigger = |health: &str, name: &str| {
            format!("[{{when: \"app.metadata.labels.health == '{health}'\", send: [{name}]}}]")
        };
        let prefix = if has_prefix { format!("site{number}") } else { String::new() };
        let data = json!({
            "context": json!({"installation": format!("site{number}"), "statusPrefix": prefix}).to_string(),
            "service.github": format!("{{appID: 1, installationID: 2, privateKey: key, enterpriseBaseURL: '{API}'}}"),
            "template.red": template("failure"),
            "template.green": template("success"),
            "trigger.down": trigger("Degraded", "red"),
            "trigger.up": trigger("Healthy", "green"),
            "subscriptions": "[{recipients: [github], triggers: [down, up]}]",
        });
        self.hub.configure("argocd", json!({"data": data}));
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    #[test]
    fn a_recovery_ends_the_failures_of_all_earlier_names_and_no_others(
        (returns_no_statuses, has_neighbour) in any::<(bool, bool)>(),
        steps in prop::collection::vec(((0..3_u8, any::<bool>()), event()), 0..12),
        names in [(0..3_u8, any::<bool>()), (0..3_u8, any::<bool>())],
    ) {
        let mut world = World::new();
        let neighbour = json!({"context": NEIGHBOUR, "state": "failure", "description": "[neighbour] down"});
        world.services.github = Github { history: Vec::from_iter(has_neighbour.then_some(neighbour)), returns_no_statuses };
        for (name, event) in steps {
            world.send_statuses(name);
            match event {
                Event::Problem(_, lasts) => world.set_problem(0, lasts),
                Event::Service(_) | Event::NewLeader | Event::UnstoredResults | Event::Work(..) => {
                    world.cause(&event, &mut [false; 3]);
                }
                _ => world.run(true),
            }
        }
        for (name, lasts) in [(names[0], false), (names[0], true), (names[1], false)] {
            world.send_statuses(name);
            world.set_problem(0, lasts);
            world.settle(2);
            let github = &world.services.github;
            let own = github.newest().into_values().filter(|it| it["state"] == "failure" && it["description"] != "[neighbour] down");
            prop_assert_eq!(own.count() > 0, lasts, "{:?}", github.newest());
            prop_assert_eq!(github.failed_labels().contains(&NEIGHBOUR), has_neighbour);
            let hides_neighbour = has_neighbour && github.newest().get("cd/a0").is_some_and(|it| it["state"] == "success");
            prop_assert!(!hides_neighbour, "{:?}", github.newest());
        }
        prop_assert!(world.hub.state.notifications().threads().all(|((_, key), _)| !key.starts_with("status/")));
    }
}

#[test]
fn a_failure_whose_response_was_lost_ends_after_a_rename_and_that_of_another_application_stays() {
    let mut world = World::new();
    world.send_statuses((0, true));
    world.set_problem(1, true);
    world.run(true);
    world.set_problem(0, true);
    world.run(false);
    world.send_statuses((1, true));
    world.set_problem(0, false);
    world.settle(2);
    assert_eq!(world.services.github.failed_labels(), ["site0/a1"]);
}

#[test]
fn restored_hubs_end_the_failure_of_an_earlier_name_unless_they_are_a_copy() {
    for is_successor in [false, true] {
        let mut world = World::new();
        world.add_agent();
        world.send_statuses((0, true));
        world.set_problem(0, true);
        world.run(true);
        world.restore(world.hub.state.clone());
        world.work(1, 1);
        world.send_statuses((1, true));
        if is_successor {
            world.return_agent();
        }
        world.set_problem(0, false);
        world.settle(2);
        assert_eq!(world.services.github.failed_labels().is_empty(), is_successor);
    }
}

#[test]
fn the_failure_of_an_installation_that_has_taken_the_earlier_name_stays() {
    let mut world = World::new();
    world.send_statuses((0, true));
    world.set_problem(0, true);
    world.run(true);
    world.send_statuses((1, true));
    world
        .services
        .github
        .history
        .push(json!({"context": "site0/a0", "state": "failure", "target_url": "https://new.test"}));
    world.set_problem(0, false);
    world.settle(2);
    assert_eq!(world.services.github.failed_labels(), ["site0/a0"]);
}
