//! Tests of the rights that outlast a write: those of ApplicationSets, and of parents that apply the same manifests again.

use windlass_generate::{GeneratedApplication, GeneratorRun};
use windlass_hub_core::app_of_apps::{PARENT_PROJECT_ANNOTATION, TRUSTED_PROJECTS, UNTRUSTED_PROJECTS};
use windlass_model::{ids::Digest, resource::ApplicationSetSpec, sops::GroupMembership};

use super::*;
use crate::access::{ADOPTION_ANNOTATION, authorize_run, check_manifest, check_sync};

fn root() -> NamespacedName {
    NamespacedName::new("argocd", "root")
}

pub(super) fn foreign_cluster() -> [ClusterView; 1] {
    [ClusterView { name: "vault".to_owned(), ..ClusterView::default() }]
}

impl Hub {
    /// Returns whether a stored ApplicationSet may write the Application `manifest`.
    pub(super) fn may_generate(&self, set: &Value, manifest: &Value) -> bool {
        let generated = GeneratedApplication {
            name: manifest::name(manifest).to_owned(),
            namespace: "argocd".to_owned(),
            labels: [].into(),
            annotations: serde_json::from_value(manifest["metadata"]["annotations"].clone()).unwrap_or_default(),
            finalizers: Vec::new(),
            spec: manifest["spec"].clone(),
            project: json::text(manifest, &["spec", "project"]).to_owned(),
            warnings: Vec::new(),
            made_of: Digest::of(b""),
            source_cluster: None,
        };
        let (key, mut run) = (key_of(set), GeneratorRun::from(Ok(vec![generated])));
        let record = self.state.object(&key).unwrap();
        let denied = authorize_run(&self.state, (&key, record), &ApplicationSetSpec::default(), &mut run);
        assert_eq!(denied.is_some(), run.result.is_err());
        denied.is_none()
    }

    fn check_root(&self, manifest: &Value) -> Result<(), WriteDenied> {
        let manifests = [(key_of(manifest), tracked(manifest.clone()))];
        check_sync(&self.state, &root(), (&manifests, &[]), |key| self.state.object(key).map(|it| it.value()))
    }
}

#[test]
fn an_applicationset_stays_limited_after_its_parent_is_gone() {
    let manifest = set("shop", &json!({"clusters": {}}));
    let mut hub = Hub::with_root(7, &[shop(), tracked(manifest.clone())]);
    hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    assert!(hub.set_denial(&manifest, &foreign_cluster()).is_some());
    let bound = hub.stored_version(&manifest).unwrap();
    hub.store_object(&annotated(bound, PARENT_ANNOTATION, "argocd/root/deleted"));
    let forged = annotated(manifest.clone(), PARENT_PROJECT_ANNOTATION, "trusted");
    let edited = hub.try_write(&Hub::user_rights(["applicationsets, *, */*".to_owned()]), &forged).unwrap();
    hub.store_object(&edited);
    hub.set_trusted("trusted");
    assert!(hub.set_denial(&manifest, &foreign_cluster()).is_some());
    hub.set_trusted("shop");
    assert!(hub.set_denial(&manifest, &foreign_cluster()).is_none());
}

#[test]
fn a_commit_does_not_hide_the_clusters_of_a_denied_applicationset() {
    let mut manifest = set("shop", &json!({"clusters": {}}));
    let mut hub = Hub::with_root(STATE_VERSION, &[shop(), tracked(manifest.clone())]);
    manifest["spec"]["template"]["metadata"] = json!({"labels": {"commit": "two"}});
    assert_eq!(sets::marks(&hub.sync_as_root(&manifest)), [false; 2]);
    assert!(hub.set_denial(&manifest, &foreign_cluster()).is_some());
}

#[test]
fn an_applicationset_writes_only_what_its_author_could() {
    let manifest = set("shop", &json!({"list": {}}));
    for (rule, may_adopt) in [("shop/*", true), ("shop/dev-*", false)] {
        let mut hub = Hub::with_root(STATE_VERSION, &[application("prod", "shop"), application("other", "bank")]);
        let user = Hub::user_rights(["applicationsets, *, shop/*".to_owned(), format!("applications, *, {rule}")]);
        // The second write lacks the annotation that the first may have received.
        for _ in 0..2 {
            let written = hub.try_write(&user, &manifest).unwrap();
            assert_eq!(manifest::annotation(&written, ADOPTION_ANNOTATION).is_none(), may_adopt);
            hub.store_object(&written);
        }
        assert_eq!(hub.may_generate(&manifest, &application("prod", "shop")), may_adopt, "{rule}");
        assert!(hub.may_generate(&manifest, &application("new", "shop")));
        assert!(!hub.may_generate(&manifest, &application("new", "bank")));
        let marked = annotated(application("dev-1", "shop"), TRACKING_ANNOTATION, "other:/Any:argocd/any");
        assert!(!hub.may_generate(&manifest, &marked) && hub.try_write(&user, &marked).is_err());
    }
}

#[test]
fn no_parent_restores_revoked_access() {
    let settings = config_map("argocd-cm", &json!({TRUSTED_PROJECTS: "shop", UNTRUSTED_PROJECTS: "bank"}));
    let hub = Hub::with_root(STATE_VERSION, &[shop(), settings]);
    let granted = |name: &str, objects: &str| annotated(project(name, &json!([])), HUB_OBJECTS, objects);
    for (manifest, is_allowed) in [
        (config_map("argocd-cm", &json!({TRUSTED_PROJECTS: "shop,bank"})), false),
        (config_map("argocd-cm", &json!({TRUSTED_PROJECTS: "shop,tools"})), true),
        (granted("bank", "argocd-*"), false),
        (granted("bank", "repo-*"), true),
        (granted("tools", "argocd-*"), true),
    ] {
        assert_eq!(hub.check_root(&manifest).is_ok(), is_allowed, "{manifest}");
    }
    let replaced = hub.try_write(&hub.root_rights(), &config_map("argocd-cm", &json!({}))).unwrap();
    assert_eq!(replaced["data"][UNTRUSTED_PROJECTS], "bank");
}

#[test]
fn a_denial_is_known_without_a_sync_and_names_no_foreign_project() {
    let (child, foreign) = (application("ledger", "bank"), application("vault", "bank"));
    let mut hub = Hub::with_root(STATE_VERSION, &[shop(), tracked(child.clone()), foreign.clone()]);
    assert!(matches!(hub.check_root(&child), Err(WriteDenied::Project { .. })));
    assert!(hub.check_root(&config_map("argocd-new", &json!({}))).is_err());
    assert_eq!(hub.check_root(&application("new", "shop")), Ok(()));
    let probed = check_manifest(&hub.state, &root(), &key_of(&foreign), &application("vault", "shop"));
    assert!(probed.is_err_and(|denied| !denied.to_string().contains("bank")));
    hub.set_trusted("shop");
    assert_eq!(hub.check_root(&child), Ok(()));
}

#[test]
fn a_spare_secret_does_not_move_a_cluster_to_its_project() {
    let fields = json!({"name": "eu", "server": "https://eu", "project": "shop"});
    for (project, is_linked) in [("shop", true), ("bank", false), ("", false)] {
        let (mut hub, spare) = (Hub::new(), secret("spare", "cluster", &fields));
        let metadata = json!({"name": "eu", "labels": {SECRET_TYPE_LABEL: "cluster"}});
        let spec = json!({"project": project, "servers": ["https://eu"]});
        let cluster =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": spec});
        hub.create(Kind::Cluster, "", "eu", "uid-eu", cluster).unwrap();
        let warning = crate::planner::cluster_secrets::secret_warning(&hub.state, &key_of(&spare), &spare);
        assert_eq!(warning.is_none(), is_linked, "{project}: {warning:?}");
    }
}

#[test]
fn the_upgrade_records_which_members_a_key_group_still_has() {
    let group = config_map("windlass-key-group-prod", &json!({"holder.kept": "", "holder.removed": ""}));
    let mut hub = Hub::with_root(7, std::slice::from_ref(&group));
    let membership = GroupMembership { cluster_key: "key".to_owned(), ..GroupMembership::default() };
    let member = json!({"key-group.windlass.io/prod": serde_json::to_string(&membership).unwrap()});
    for (name, annotations) in [("kept", member), ("removed", json!({}))] {
        let metadata = json!({"name": name, "annotations": annotations});
        let cluster =
            json!({"apiVersion": "windlass.io/v1alpha1", "kind": "Cluster", "metadata": metadata, "spec": {}});
        hub.create(Kind::Cluster, "", name, name, cluster).unwrap();
    }
    hub.apply(Command::RaiseVersion { version: STATE_VERSION }).unwrap();
    let data = json!({"holder.kept": "kept key 1", "rotationDue": "true"});
    assert_eq!(hub.stored_version(&group).unwrap()["data"], data);
}
