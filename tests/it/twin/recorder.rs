//! Watches the resources of all twins. Only a watch sees a hook that is created and deleted within one round.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex},
    time::Duration,
};

use futures::StreamExt as _;
use kube::{
    Api, Client, ResourceExt as _,
    api::{DynamicObject, WatchEvent, WatchParams},
};
use serde_json::{Value, json};
use tokio::{task::JoinSet, time::sleep};

use super::{cluster::Product, manifests::RESOURCES};

/// The resource version with which a watch starts by sending all existing objects.
const ANY_VERSION: &str = "0";
/// The pause after a refused watch. The API server refuses watches while it fills the cache of a new CRD.
const RETRY_PAUSE: Duration = Duration::from_millis(200);

/// The recorded resources of one namespace, by name.
pub(super) type Recording = BTreeMap<String, RecordedResource>;

#[derive(Clone, Default)]
pub(super) struct RecordedResource {
    /// The live object, or `null`.
    pub(super) object: Arc<Value>,
    /// The UIDs of all objects that have had this name.
    pub(super) uids: BTreeSet<String>,
}

/// The running watches. Dropping the recorder stops them.
pub(super) struct Recorder {
    namespaces: Arc<Mutex<BTreeMap<String, Recording>>>,
    _watches: JoinSet<()>,
}

impl Recorder {
    pub(super) fn start(client: &Client) -> Self {
        let namespaces = Arc::new(Mutex::default());
        let mut watches = JoinSet::new();
        for (name, template) in RESOURCES.iter() {
            let mut kinds = Product::BOTH.map(|product| template.api_resource(&product.group())).to_vec();
            kinds.dedup();
            for kind in kinds {
                watches.spawn(record(Api::all_with(client.clone(), &kind), name, Arc::clone(&namespaces)));
            }
        }
        Self { namespaces, _watches: watches }
    }

    pub(super) fn read(&self, namespace: &str) -> Recording {
        self.namespaces.lock().unwrap().get(namespace).cloned().unwrap_or_default()
    }
}

/// Records all objects of one kind and name.
async fn record(api: Api<DynamicObject>, name: &str, namespaces: Arc<Mutex<BTreeMap<String, Recording>>>) {
    let parameters = WatchParams::default().fields(&format!("metadata.name={name}"));
    let mut version = ANY_VERSION.to_owned();
    loop {
        let Ok(events) = api.watch(&parameters, &version).await else {
            sleep(RETRY_PAUSE).await;
            continue;
        };
        let mut events = events.boxed();
        while let Some(Ok(event)) = events.next().await {
            let exists = !matches!(event, WatchEvent::Deleted(_));
            match event {
                WatchEvent::Added(mut object) | WatchEvent::Modified(mut object) | WatchEvent::Deleted(mut object) => {
                    version = object.resource_version().unwrap_or_default();
                    object.metadata.managed_fields = None;
                    let mut namespaces = namespaces.lock().unwrap();
                    let recording = namespaces.entry(object.namespace().unwrap_or_default()).or_default();
                    let resource = recording.entry(name.to_owned()).or_default();
                    resource.uids.extend(object.uid());
                    resource.object = Arc::new(if exists { json!(object) } else { Value::Null });
                }
                WatchEvent::Bookmark(bookmark) => version = bookmark.metadata.resource_version,
                // A CRD's upgrade discards the history of its objects. No step runs at that time.
                WatchEvent::Error(_) => version = ANY_VERSION.to_owned(),
            }
        }
        // A watch briefly outlives its CRD's upgrade, and may have pruned the new field from its last events.
        if name == "bucket" {
            ANY_VERSION.clone_into(&mut version);
        }
    }
}
