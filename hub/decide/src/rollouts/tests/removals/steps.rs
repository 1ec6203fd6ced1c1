//! Tests that edits of labels and policies cannot take a deletion past the gates of an earlier step.

use windlass_test_support::{Random, short_or_long};

use super::*;

const RINGS: [&str; 3] = ["canary", "early", "prod"];

/// Returns a policy with one step for each ring, in which `gated` needs an approval. The last step selects the rest.
fn policy(gated: &str, prefix: &str) -> Value {
    let step = |ring: &str| {
        let selector = json!({"matchLabels": {"ring": ring}});
        json!({"name": format!("{prefix}{ring}"), "applications": selector, "approval": ring == gated})
    };
    json!({"optional": true, "steps": [step(RINGS[0]), step(RINGS[1]), step(RINGS[2]), {"name": "rest"}]})
}

impl Site {
    fn relabel(&mut self, name: &str, ring: &str) {
        self.edit(Kind::Application, name, |it| it["metadata"]["labels"]["ring"] = json!(ring));
        self.run();
    }

    fn set_policy(&mut self, spec: Value) {
        self.edit(Kind::RolloutPolicy, "careful", |policy| policy["spec"] = spec);
        self.run();
    }

    /// Commits a change, and approves it until all Applications run it.
    fn complete_rollout(&mut self, content: &str) {
        self.commit(content);
        for _ in 0..20 {
            self.work(10);
            if self.phase() == "Succeeded" {
                break;
            }
            drop(self.annotate(&self.newest(), "approve"));
            self.run();
        }
        assert_eq!(self.phase(), "Succeeded");
    }

    /// Drops the Application `d`, and returns whether its deletion needed an approval.
    fn needs_approval_to_drop(&mut self) -> bool {
        self.generate(&WITHOUT_D);
        self.generate(&WITHOUT_D);
        let is_waiting = self.is_living("d");
        if is_waiting {
            self.decide("approve");
            self.generate(&WITHOUT_D);
        }
        assert!(!self.is_living("d"));
        is_waiting
    }
}

#[test]
fn a_deletion_waits_for_a_step_that_the_application_had_between_two_rollouts() {
    let mut site = unlimited();
    site.set_policy(policy("prod", ""));
    site.relabel("d", "canary");
    site.complete_rollout("v2");
    site.relabel("d", "prod");
    site.relabel("d", "retired");
    site.restart_from_snapshot();
    assert!(site.needs_approval_to_drop());
}

#[test]
fn a_deletion_waits_for_the_gates_that_a_second_policy_had_added() {
    let mut site = unlimited();
    site.set_policy(json!({"steps": [{"name": "all"}]}));
    site.complete_rollout("v2");
    site.create_policy("own", &policy("prod", "").to_string());
    site.follow(Kind::Application, "d", Some("own"));
    site.relabel("d", "retired");
    assert!(site.needs_approval_to_drop());
}

#[test]
fn a_deletion_needs_an_approval_exactly_if_its_step_needed_one_since_the_last_rollout() {
    let mut results = std::collections::BTreeSet::new();
    for seed in 0..short_or_long(24, 400) {
        let (mut random, mut site) = (Random::new(seed), unlimited());
        let (mut ring, mut gated, mut was_gated) = ("prod", "prod", true);
        site.set_policy(policy(gated, ""));
        for number in 0..=random.below(8) {
            match random.below(7) {
                0..=2 => {
                    ring = *random.pick(&["canary", "early", "prod", "retired"]);
                    site.relabel("d", ring);
                }
                3..=4 => {
                    gated = *random.pick(&RINGS);
                    site.set_policy(policy(gated, random.pick::<&str>(&["", "new-"])));
                }
                5 => site = site.copy(),
                _ => {
                    site.complete_rollout(&format!("v{}", number + 2));
                    was_gated = false;
                }
            }
            was_gated |= ring == gated;
        }
        assert_eq!(site.needs_approval_to_drop(), was_gated, "seed {seed}");
        results.insert(was_gated);
    }
    assert_eq!(results.len(), 2);
}
