//! Tests that the previews of closed pull requests are deleted without a user.

use windlass_model::resource::DELETION_BUDGET_ANNOTATION;

use super::*;

impl Fleet {
    fn use_pull_requests(&mut self) {
        let mut value = self.set();
        value["spec"]["generators"] = json!([{"pullRequest": {"github": {"owner": "acme", "repo": "shop"}}}]);
        let write = Write::Replace { key: set_key(), part: Part::Main, body: value.to_string(), sealed: None };
        self.hub.apply(Command::Write { writes: vec![write] }).unwrap();
    }

    /// Runs the generators until nothing changes, and returns the number of previews that are left.
    fn leave_open(&mut self, open: usize) -> usize {
        let generated = Vec::from_iter(names(open).iter().map(|name| made(name, "shop")));
        let counts = [GeneratorCount { generator: "generators[0].pullRequest".to_owned(), count: open as u64 }];
        for _ in 0..3 {
            let plan = self.plan(&generated, &counts);
            self.carry_out(plan);
        }
        self.living().len()
    }
}

#[test]
fn each_closed_pull_request_is_deleted_and_uses_no_budget() {
    let mut fleet = Fleet::new(4, json!({}));
    fleet.use_pull_requests();
    assert_eq!([4, 3, 2, 0].map(|open| fleet.leave_open(open)), [4, 3, 2, 0]);
    assert_eq!(fleet.hub.state.withdrawn_by(SET), 0);
    assert_eq!(fleet.annotation(APPROVED_ANNOTATION) + &fleet.annotation(WITHHELD_ANNOTATION), "");
}

#[test]
fn a_users_budget_still_applies() {
    let mut fleet = Fleet::new(4, json!({DELETION_BUDGET_ANNOTATION: "1"}));
    fleet.use_pull_requests();
    assert_eq!([3, 2].map(|open| fleet.leave_open(open)), [3, 3]);
}

#[test]
fn deletions_that_already_wait_for_a_user_keep_waiting() {
    let mut fleet = Fleet::new(4, json!({}));
    assert_eq!(fleet.leave_open(1), 4);
    fleet.use_pull_requests();
    assert_eq!(fleet.leave_open(1), 4);
    fleet.annotate(APPROVED_ANNOTATION, &fleet.annotation(WITHHELD_ANNOTATION));
    assert_eq!([1, 0].map(|open| fleet.leave_open(open)), [1, 0]);
}
