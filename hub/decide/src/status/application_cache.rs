//! Shares the value that an Application's record caches for other crates between the list rows and the metrics.

use std::{any::Any, sync::OnceLock};

use windlass_hub_core::ObjectRecord;

/// The facts in a stored Application that each of its list rows needs.
#[derive(Clone, Copy, Debug)]
pub struct RowFlags {
    /// Whether the status is Synced and has no error.
    pub is_settled: bool,
    /// Whether the Application has the annotation `skip-reconcile`.
    pub is_paused: bool,
}

#[derive(Default)]
struct ApplicationCache {
    row: OnceLock<RowFlags>,
    metrics: OnceLock<Box<dyn Any + Send + Sync>>,
}

/// Returns the flags of an Application's row. `read` is called once for each revision.
pub fn row_flags(application: &ObjectRecord, read: impl FnOnce() -> RowFlags) -> RowFlags {
    match application.derived(ApplicationCache::default) {
        Some(cache) => *cache.row.get_or_init(read),
        None => read(),
    }
}

/// Returns the fields that the metrics read from an Application, or `None` if the first caller used another type.
pub fn metric_fields<T: Any + Send + Sync>(application: &ObjectRecord, read: impl FnOnce() -> T) -> Option<&T> {
    application.derived(ApplicationCache::default)?.metrics.get_or_init(|| Box::new(read())).downcast_ref()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn rows_and_metrics_each_read_an_application_once() {
        let application = ObjectRecord::unstored(&json!({}));
        for first in [true, false] {
            assert!(row_flags(&application, || RowFlags { is_settled: first, is_paused: false }).is_settled);
            assert_eq!(metric_fields(&application, || first), Some(&true));
        }
    }
}
