//! Tests that an Application can be read and planned when its states exceed the size of a buffered response.

use anyhow::{Result, ensure};
use base64::{Engine as _, engine::general_purpose::STANDARD};
use reqwest::Method;
use serde_json::{Value, json};
use windlass_chaos::cluster::fleet::{APPLICATIONS, Delivery, Site};
use windlass_formats::json;
use windlass_protocol::ask::AGENT_RESPONSE_BYTES_MAX;
use windlass_tests::{WAIT_DEADLINE, scenario};

use crate::fleet::group;

fn config_map(number: usize, letter: &str) -> Value {
    let metadata = json!({"name": format!("large-{number}"), "namespace": "default"});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata, "data": {"text": letter.repeat(900_000)}})
}

fn names(list: &Value) -> Vec<&str> {
    list["items"].as_array().into_iter().flatten().map(|item| json::text(item, &["name"])).collect()
}

#[test]
fn a_large_application_can_be_read_and_planned() -> Result<()> {
    scenario(async {
        let group = group(1).await?;
        let (delivery, repository) = (Delivery::new(&group, "blue")?, group.folder().join("repository"));
        for number in 0..5 {
            std::fs::write(repository.join(format!("{number}.json")), config_map(number, "x").to_string())?;
        }
        delivery.commit("blue")?;
        let site = Site::join(&group, "shop").await?;
        delivery.deliver(&group, &site, "blue").await?;
        let api = group.access().connect_with_timeout(WAIT_DEADLINE)?;

        let all = api.download(0, "/api/v1/applications/shop/managed-resources", WAIT_DEADLINE).await?;
        ensure!(all.len() > AGENT_RESPONSE_BYTES_MAX, "the response has only {} bytes", all.len());
        ensure!(names(&serde_json::from_slice(&all)?).len() == 6, "a resource is missing");
        let path = format!("{APPLICATIONS}/shop/managedresources");
        for (query, expected) in [
            ("kind=ConfigMap&name=large-1", vec!["large-1"]),
            ("name=large-2", vec!["large-2"]),
            ("kind=ConfigMap&name=absent", vec![]),
            ("kind=Service", vec![]),
            ("view=differing", vec![]),
        ] {
            let list = api.get(0, &format!("{path}?{query}")).await?;
            ensure!(names(&list) == expected, "{query}: {:?}", names(&list));
        }
        let summary = api.get(0, &format!("{path}?view=summary")).await?;
        ensure!(names(&summary).len() == 6 && summary["items"][0]["liveState"] == "{}", "{:?}", names(&summary));

        // Argo CD's CLI sends both states of a resource in addition to its manifest.
        let manifest = config_map(1, "y").to_string();
        let resource = json!({"kind": "ConfigMap", "namespace": "default", "name": "large-1", "targetState": manifest});
        let request = json!({"liveResources": [resource], "targetManifests": [manifest]});
        let diff = api.send(0, Method::GET, "/api/v1/applications/shop/server-side-diff", Some(&request)).await.ok()?;
        ensure!(diff["modified"] == true, "the server-side diff lacks the change");

        let upload = |number| STANDARD.encode(config_map(number, "y").to_string());
        let files = json!({"0.json": upload(0), "1.json": upload(1)});
        let plan = json!({"spec": {"repoURL": format!("file://{}", repository.display()), "files": files}});
        let plan = api.send(0, Method::POST, "/apis/windlass.io/v1alpha1/plans", Some(&plan)).await.ok()?;
        ensure!(plan.to_string().contains("large-1"), "the plan lacks the change");
        site.stop().await
    })
}
