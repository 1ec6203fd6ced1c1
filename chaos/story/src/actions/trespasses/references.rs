//! The garden's references to two Secrets in its namespace, of which only one allows them.
//!
//! Both have a value that the garden must not see. It may receive the one in a Secret, but never through the hub.

use std::time::Instant;

use anyhow::Result;
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_test_support::Random;

use super::{EFFECT_WAIT, read_everything, send};
use crate::{
    actions::deliveries,
    history::{Event, Request},
    hub::path_of,
    manifests::merged,
    teams::{BANK, GARDEN, MARKER, Teams, object},
    views::text,
    world::World,
};

const NAMESPACE: &str = "default";

pub(super) fn refer_to_secrets(world: &mut World, teams: &mut Teams, _: &mut Random) -> Result<()> {
    for allowed in [GARDEN, BANK] {
        let name = format!("garden-{}", world.next_number());
        let source = format!("{name}-source");
        let fields = json!({"metadata": {"annotations": {"windlass.io/allow-references": allowed}},
            "data": {"password": STANDARD.encode(format!("{MARKER}-password"))}});
        teams.garden.site.cluster.install_secret(&merged(object("v1", "Secret", NAMESPACE, &source), &fields));
        let annotations = json!({"windlass.io/secret-references": format!("password={source}/password")});
        let secret =
            merged(object("v1", "Secret", NAMESPACE, &name), &json!({"metadata": {"annotations": annotations}}));
        teams.garden.repository.add([(format!("{name}/secret.yaml"), secret.to_string())])?;
        let application = teams.garden.application(GARDEN, &name, &name);
        let path = path_of(&application);
        send(world, teams, false, (Method::PATCH, &format!("{path}?fieldManager=garden"), &application))?;
        let is_done = |it: Value| {
            text(&it, "/status/sync/status") == "Synced" || it.to_string().contains("windlass.io/allow-references")
        };
        let start = Instant::now();
        while start.elapsed() < EFFECT_WAIT && !world.runtime.block_on(world.hub.get(&path)).map_or(true, is_done) {
            world.tick()?;
        }
        if allowed == GARDEN {
            let (cluster, wanted) = (&teams.garden.site.cluster, text(&fields, "/data/password"));
            let has_arrived = || text(&cluster.secret(NAMESPACE, &name), "/data/password") == wanted;
            deliveries::expect(world, &path, &format!("the value of the Secret {name}"), has_arrived)?;
        }
        for view in ["manifests", "managed-resources", "resource-tree"] {
            let view = format!("/api/v1/applications/{name}/{view}?appNamespace={GARDEN}");
            send(world, teams, false, (Method::GET, &view, &Value::Null))?;
        }
        if allowed != GARDEN {
            let line = format!("# {GARDEN}: read the Secret {name} in its own cluster");
            world.record(Event::Began { request: Request::Trespass { is_forbidden: false }, line });
            let output = teams.garden.site.cluster.secret(NAMESPACE, &name).to_string();
            world.record(Event::Ended { code: Some(0), output, errors: String::new() });
        }
        read_everything(world, teams)?;
        send(world, teams, false, (Method::DELETE, &path, &Value::Null))?;
    }
    Ok(())
}
