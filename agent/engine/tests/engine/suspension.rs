//! Tests of releases that wait for the hub, because it has suspended them or the agent has restarted.

use windlass_formats::time::Millis;
use windlass_protocol::rules::ApplicationRules;

use super::driver::{ALL, Driver, config};

const MINUTE: Millis = Millis(60_000);

fn running() -> Driver {
    let mut driver = Driver::new(Some(ALL));
    driver.release(&[config("a", "1")]);
    driver.run(MINUTE);
    driver
}

fn suspend(driver: &mut Driver) {
    let suspended = Some(driver.assignment.ordinal);
    driver.reconciler.handle_rules(ApplicationRules { suspended, ..ApplicationRules::default() });
}

fn value_after_a_minute(driver: &mut Driver) -> String {
    driver.run(MINUTE);
    driver.live("ConfigMap", "a").unwrap()["data"]["value"].as_str().unwrap().to_owned()
}

#[test]
fn a_suspended_release_does_not_begin_and_a_later_one_does() {
    let mut driver = running();
    driver.release(&[config("a", "2")]);
    suspend(&mut driver);
    assert_eq!(value_after_a_minute(&mut driver), "1");
    driver.release(&[config("a", "3")]);
    assert_eq!(value_after_a_minute(&mut driver), "3");
}

#[test]
fn a_user_can_sync_a_suspended_release() {
    let mut driver = running();
    driver.release(&[config("a", "2")]);
    driver.sync(|_| {});
    suspend(&mut driver);
    assert_eq!(value_after_a_minute(&mut driver), "2");
}

#[test]
fn no_release_begins_until_a_hub_has_been_asked() {
    let mut driver = running();
    driver.reconciler.handle_hub_wait(true);
    driver.release(&[config("a", "2")]);
    assert_eq!(value_after_a_minute(&mut driver), "1");
    driver.reconciler.handle_hub_wait(false);
    assert_eq!(value_after_a_minute(&mut driver), "2");
}
