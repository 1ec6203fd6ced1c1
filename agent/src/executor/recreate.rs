//! Deletes an object and creates it again, after checking that the creation can succeed.

use std::time::Duration;

use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use windlass_engine::{
    Propagation,
    recreate::{Recreation, is_binding},
};
use windlass_formats::json;
use windlass_model::{data_kinds::spec_has_data, manifest};

use super::perform::Performer;
use crate::{
    cluster::{ClusterError, ClusterPort, DeleteOptions, ResourceType, Target, Write, WriteOptions},
    deletion::{DeleteRequest, delete_resource},
};

/// The time allowed for an object to be deleted before it is recreated.
const DELETION_DEADLINE: Duration = Duration::from_secs(60);
/// The interval for polling an object until its deletion completes.
const DELETION_POLL: Duration = Duration::from_millis(250);
/// The groups that every agent is in. A cluster does not give those the permission to create bindings.
const GENERAL_GROUPS: [&str; 2] = ["system:authenticated", "system:serviceaccounts"];

pub(super) async fn recreate(
    performer: &Performer,
    target: &Target,
    object: &Value,
    options: WriteOptions,
    recreation: &Recreation,
) -> Result<Value, ClusterError> {
    let port = &*performer.port;
    let is_old = |live: &Value| json::text(live, &["metadata", "uid"]) == recreation.uid;
    // The permit covers no other object with this name. The creation then fails, and the engine decides again.
    let Some(live) = port.get(target).await?.filter(is_old) else {
        return port.write(target, Write::Create(object), options).await;
    };
    let is_binding = is_binding(&target.key());
    if is_binding && (binds(port, &live).await? || binds(&*performer.own_port, &live).await?) {
        let message = format!(
            "{} is not recreated, because the agent could lose its permissions in between. Add a binding with another name \
             for the new role, and then remove this one",
            target.key()
        );
        return Err(ClusterError::Refused { code: 422, reason: "Invalid".to_owned(), message });
    }
    let replacement = without_allocations(object, &live);
    match port.write(target, Write::Create(&replacement), WriteOptions { dry_run: true, ..options }).await {
        Ok(_) => {}
        // The API server reports this only after validation and admission have passed.
        Err(ClusterError::Refused { code: 409, reason, .. }) if reason == "AlreadyExists" => {}
        // A quota still counts the old object. Whether the deletion frees enough is unknown, so it must have been requested.
        Err(ClusterError::Refused { code: 403, message, .. })
            if recreation.permit.is_requested && message.contains("exceeded quota") => {}
        Err(error) => return Err(error),
    }
    if options.dry_run {
        return Ok(object.clone());
    }
    let propagation = if is_binding {
        // A binding has no dependents to wait for, and its subjects lack their permissions until it is back.
        Propagation::Background
    } else if manifest::kind(&live) == "StatefulSet" && spec_has_data(&live) {
        // Kubernetes would delete its claims. The new StatefulSet adopts them, and the Pods.
        Propagation::Orphan
    } else {
        Propagation::Foreground
    };
    let request = DeleteRequest {
        application: &performer.application,
        target,
        options: DeleteOptions { propagation, uid: Some(recreation.uid.clone()), at_once: false },
        cause: &recreation.cause,
    };
    delete_resource(port, recreation.permit.deletion, request).await?;
    let deadline = Instant::now() + DELETION_DEADLINE;
    while port.get(target).await?.is_some_and(|live| is_old(&live)) {
        if Instant::now() >= deadline {
            return Err(ClusterError::Timeout(DELETION_DEADLINE.as_secs()));
        }
        sleep(DELETION_POLL).await;
    }
    port.write(target, Write::Create(object), options).await
}

/// Returns a Service without the addresses and node ports that the `live` one has. Its deletion frees those.
fn without_allocations(object: &Value, live: &Value) -> Value {
    let mut object = object.clone();
    if manifest::api_version(live) != "v1" || manifest::kind(live) != "Service" {
        return object;
    }
    for field in ["clusterIP", "clusterIPs", "healthCheckNodePort"] {
        let path = ["spec", field];
        if json::at(&object, &path) == json::at(live, &path) && json::text(live, &["spec", "clusterIP"]) != "None" {
            json::remove(&mut object, &path);
        }
    }
    let ports = json::at(live, &["spec", "ports"]).and_then(Value::as_array);
    let allocated: Vec<&Value> = ports.into_iter().flatten().filter_map(|port| port.get("nodePort")).collect();
    for port in object.pointer_mut("/spec/ports").and_then(Value::as_array_mut).into_iter().flatten() {
        if port.get("nodePort").is_some_and(|number| allocated.contains(&number)) {
            json::remove(port, &["nodePort"]);
        }
    }
    object
}

/// Returns whether a binding gives its role to the user as which `port` sends requests.
async fn binds(port: &dyn ClusterPort, binding: &Value) -> Result<bool, ClusterError> {
    let resource = ResourceType {
        group: "authentication.k8s.io".to_owned(),
        version: "v1".to_owned(),
        kind: "SelfSubjectReview".to_owned(),
        plural: "selfsubjectreviews".to_owned(),
        ..ResourceType::default()
    };
    let target = Target { resource, namespace: String::new(), name: String::new() };
    let review = json!({"apiVersion": "authentication.k8s.io/v1", "kind": "SelfSubjectReview"});
    let mut subjects = binding.get("subjects").and_then(Value::as_array).into_iter().flatten();
    match port.write(&target, Write::Create(&review), WriteOptions::default()).await {
        Ok(review) => {
            let user = json::at(&review, &["status", "userInfo"]).unwrap_or(&Value::Null);
            Ok(subjects.any(|subject| is_subject(subject, manifest::namespace(binding), user)))
        }
        // Kubernetes 1.27 lacks this API. Every installation method has the product's name in the agent's account.
        Err(ClusterError::Refused { code: 403 | 404, .. } | ClusterError::NoKind { .. }) => {
            Ok(subjects.any(|subject| json::text(subject, &["name"]).contains("windlass")))
        }
        Err(error) => Err(error),
    }
}

fn is_subject(subject: &Value, default_namespace: &str, user: &Value) -> bool {
    let name = json::text(subject, &["name"]);
    let username = json::text(user, &["username"]);
    match manifest::kind(subject) {
        "ServiceAccount" => {
            let namespace = subject.get("namespace").and_then(Value::as_str).unwrap_or(default_namespace);
            username == format!("system:serviceaccount:{namespace}:{name}")
        }
        "Group" => {
            let mut groups = user.get("groups").and_then(Value::as_array).into_iter().flatten();
            !GENERAL_GROUPS.contains(&name) && groups.any(|group| group == name)
        }
        _ => username == name,
    }
}
