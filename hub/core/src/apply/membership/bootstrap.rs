//! Applies the first log entry of a hub cluster, which creates the built-in namespaces and the default project.

use serde_json::{Value, json};
use windlass_protocol::{
    ids::Epoch,
    resource::{AppProjectSpec, CONTROL_NAMESPACE, Kind},
};

use crate::{
    apply::Transaction,
    command::{Rejection, Write},
    state::ObjectKey,
};

impl Transaction {
    pub(in crate::apply) fn bootstrap(
        &mut self,
        cluster_id: &str,
        trust_domain: &str,
        uids: &[String],
    ) -> Result<(), Rejection> {
        if !self.state.meta.cluster_id.is_empty() {
            let id = &self.state.meta.cluster_id;
            return Err(Rejection::Precondition(format!("the group {id} is bootstrapped already")));
        }
        // Not this build's version: later builds replay this entry and must get the same state.
        self.state.meta.version = crate::STATE_VERSION_MIN;
        cluster_id.clone_into(&mut self.state.meta.cluster_id);
        trust_domain.clone_into(&mut self.state.meta.trust_domain);
        self.state.meta.epoch = Epoch(1);
        let objects = [namespace("default"), namespace(CONTROL_NAMESPACE), default_project(CONTROL_NAMESPACE)];
        let (given, needed) = (uids.len(), objects.len());
        if given < needed {
            return Err(Rejection::Invalid(format!("bootstrap needs {needed} uids, not {given}")));
        }
        for ((key, body), uid) in objects.into_iter().zip(uids) {
            self.write(&Write::Create { key, uid: uid.clone(), body: body.to_string(), sealed: None })?;
        }
        Ok(())
    }

    /// Moves the project `default` to a new control namespace, and removes the previous one.
    pub(in crate::apply) fn set_control_namespace(&mut self, name: &str, uids: &[String; 2]) -> Result<(), Rejection> {
        let previous = [default_project(CONTROL_NAMESPACE).0, namespace(CONTROL_NAMESPACE).0];
        let (kept, _) = namespace("default");
        if self.state.all_objects().any(|(key, _)| *key != kept && !previous.contains(key)) {
            return Err(Rejection::Precondition(
                "the control namespace can be chosen only when the hub cluster is created".to_owned(),
            ));
        }
        for key in &previous {
            self.remove(key);
        }
        self.state.control_namespace = Some(name.into());
        for ((key, body), uid) in [namespace(name), default_project(name)].into_iter().zip(uids) {
            if key != kept {
                self.write(&Write::Create { key, uid: uid.clone(), body: body.to_string(), sealed: None })?;
            }
        }
        Ok(())
    }
}

fn namespace(name: &str) -> (ObjectKey, Value) {
    let body = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": name}});
    (ObjectKey::new(Kind::Namespace, "", name), body)
}

fn default_project(namespace: &str) -> (ObjectKey, Value) {
    let project = json!({
        "apiVersion": "argoproj.io/v1alpha1",
        "kind": "AppProject",
        "metadata": {"name": "default", "namespace": namespace},
        "spec": AppProjectSpec::allow_all(),
    });
    (ObjectKey::new(Kind::AppProject, namespace, "default"), project)
}
