//! Clusters that join a step whose approval no user has given.

use windlass_model::resource::Decision;

use super::{BASE, approval, staged};
use crate::{hub::Hub, policy::defaults};

fn remove_production(hub: &mut Hub) {
    hub.world.clusters[1..].iter_mut().for_each(|cluster| cluster.has_left = true);
    hub.world.generate();
    hub.wait(30);
}

fn expect_an_approval_for_a_new_cluster(hub: &mut Hub, value: usize) {
    hub.join(3, 1);
    hub.render_all();
    hub.wait(180);
    hub.expect(value, "c0e0");
    hub.command(Decision::Approve);
    hub.wait(60);
    hub.expect(value, "c0e0 c3e0");
}

#[test]
fn deleting_all_applications_of_a_step_does_not_approve_it() {
    let mut hub = staged(defaults(), approval());
    let value = hub.push(&[(BASE, None)]);
    hub.wait(60);
    remove_production(&mut hub);
    expect_an_approval_for_a_new_cluster(&mut hub, value);
}

#[test]
fn a_commit_while_a_step_has_no_cluster_still_needs_its_approval() {
    let mut hub = staged(defaults(), approval());
    remove_production(&mut hub);
    let value = hub.push(&[(BASE, None)]);
    hub.wait(60);
    expect_an_approval_for_a_new_cluster(&mut hub, value);
}
