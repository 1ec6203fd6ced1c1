//! Changes to a healthy Application whose neighbour has been broken from the start.

use std::time::Instant;

use anyhow::{Context as _, Result};
use serde_json::Value;
use windlass_test_support::Random;

use super::{Kind, Need};
use crate::{
    history::{Event, Request},
    hub::APPLICATIONS,
    promises::OBLIGATION_DEADLINE,
    views::{items, text},
    world::World,
    world::untidy::{KIOSK, Kiosk},
};

pub(super) const KINDS: &[Kind] = &[
    Kind::new("ordinary-change", replace_menu).needing(Need::Kiosk),
    Kind::new("waiting-prune", remove_stock).needing(Need::Kiosk),
];

fn commit(world: &mut World, menu: &str, stock: Option<&str>) -> Result<()> {
    world.kiosk.as_mut().context("the episode has no kiosk")?.commit(menu, stock)
}

fn read_status(world: &World) -> Value {
    let application = world.runtime.block_on(world.hub.get(&format!("{APPLICATIONS}/{KIOSK}"))).unwrap_or_default();
    application.get("status").cloned().unwrap_or_default()
}

/// Waits until `is_done`, and records the result as the request that `request` makes of "overdue". Returns whether it is.
fn expect(
    world: &mut World,
    subject: &str,
    request: fn(bool) -> Request,
    is_done: impl Fn(&World, &Kiosk) -> bool,
) -> Result<bool> {
    let is_done = |world: &World| world.kiosk.as_ref().is_some_and(|kiosk| is_done(world, kiosk));
    let start = Instant::now();
    while !is_done(world) && start.elapsed() < OBLIGATION_DEADLINE {
        world.tick()?;
    }
    let (is_overdue, status) = (!is_done(world), read_status(world));
    let output = ["/blockers", "/conditions", "/operationState/message"].map(|pointer| status.pointer(pointer));
    world.record(Event::Began { request: request(is_overdue), line: format!("# wait for {subject}") });
    world.record(Event::Ended { code: Some(0), output: serde_json::to_string(&output)?, errors: String::new() });
    Ok(!is_overdue)
}

/// Replaces a ConfigMap with one of another name, as an edit of a `configMapGenerator` does.
fn replace_menu(world: &mut World, _: &mut Random) -> Result<bool> {
    let menu = format!("menu-{}", world.next_number());
    let progress = |is_overdue| Request::Progress { is_overdue };
    expect(world, "the kiosk", progress, |_, kiosk| !kiosk.names("menu").is_empty())?;
    commit(world, &menu, None)?;
    expect(world, &format!("{menu} to replace the old menu"), progress, |_, kiosk| {
        kiosk.names("menu") == [menu.as_str()]
    })?;
    Ok(true)
}

/// Removes a claim, which must wait for the broken neighbour, and ends the wait with the command of its blocker.
fn remove_stock(world: &mut World, _: &mut Random) -> Result<bool> {
    let number = world.next_number();
    let (menu, stock) = (format!("menu-{number}"), format!("stock-{number}"));
    let explained = |is_overdue| Request::Unblock { is_overdue };
    commit(world, &menu, Some(&stock))?;
    expect(world, &stock, |is_overdue| Request::Progress { is_overdue }, |_, kiosk| !kiosk.names(&stock).is_empty())?;
    commit(world, &menu, None)?;
    let command = |world: &World| {
        let status = read_status(world);
        let is_of_stock = |it: &&Value| items(it, "/resources").iter().any(|resource| text(resource, "/name") == stock);
        let command = text(items(&status, "/blockers").iter().find(is_of_stock)?, "/command");
        command.strip_prefix("windlass ").map(str::to_owned)
    };
    if expect(world, &format!("a blocker of {stock}"), explained, |world, _| command(world).is_some())? {
        let command = command(world).unwrap_or_default();
        world.run(Request::Other, &Vec::from_iter(command.split(' ')))?;
        expect(world, &format!("`{command}` to prune"), explained, |_, kiosk| kiosk.names(&stock).is_empty())?;
    }
    Ok(true)
}
