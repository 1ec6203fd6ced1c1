//! A cache of small Git objects. Thousands of renders read the same Kustomize bases, and a commit to a base leaves their
//! own overlays unchanged.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use gix::{ObjectId, objs::Kind};

/// The maximum size of an object that is cached.
const OBJECT_BYTES_MAX: usize = 64 << 10;
/// The size of the cache. The cache is cleared when it would exceed this.
const BYTES_MAX: usize = 4 << 20;

/// The files and directories that were read from one mirror generation. All its open trees share one cache.
#[derive(Debug, Default)]
pub(crate) struct ObjectCache(Mutex<CachedObjects>);

#[derive(Debug, Default)]
struct CachedObjects {
    by_id: BTreeMap<ObjectId, (Kind, Arc<[u8]>)>,
    bytes: usize,
}

impl ObjectCache {
    /// Returns the content of an object, if it is cached and has this kind.
    pub(crate) fn get(&self, id: ObjectId, kind: Kind) -> Option<Arc<[u8]>> {
        self.objects().by_id.get(&id).filter(|(own, _)| *own == kind).map(|(_, content)| Arc::clone(content))
    }

    pub(crate) fn insert(&self, id: ObjectId, kind: Kind, content: &Arc<[u8]>) {
        if content.len() > OBJECT_BYTES_MAX {
            return;
        }
        let mut objects = self.objects();
        if objects.bytes + content.len() > BYTES_MAX {
            *objects = CachedObjects::default();
        }
        if objects.by_id.insert(id, (kind, Arc::clone(content))).is_none() {
            objects.bytes += content.len();
        }
    }

    fn objects(&self) -> MutexGuard<'_, CachedObjects> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
