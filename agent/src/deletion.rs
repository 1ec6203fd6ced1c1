//! The only function that deletes an object in the cluster. A test in `tests/it/tidy` enforces this.

use windlass_engine::may_delete::DeletePermit;
use windlass_model::{deletion_cause::DeletionCause, ids::NamespacedName};

use crate::cluster::{ClusterError, ClusterPort, DeleteOptions, Deletion, Target};

/// A request to delete one object of an Application.
#[derive(Debug)]
pub(crate) struct DeleteRequest<'a> {
    pub(crate) application: &'a NamespacedName,
    pub(crate) target: &'a Target,
    pub(crate) options: DeleteOptions,
    pub(crate) cause: &'a DeletionCause,
}

/// Logs the cause and sends the request. The log comes first, because a request without a response may have succeeded.
pub(crate) async fn delete_resource(
    port: &dyn ClusterPort,
    _: DeletePermit,
    request: DeleteRequest<'_>,
) -> Result<Deletion, ClusterError> {
    let DeleteRequest { application, target, options, cause } = request;
    let uid = options.uid.as_deref().unwrap_or_default();
    tracing::info!(%application, object = %target.key(), uid, reason = ?cause.reason, cause = cause.to_string(), "deleting a resource");
    port.delete(target, &options).await
}
