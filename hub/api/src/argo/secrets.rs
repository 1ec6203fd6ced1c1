//! Reads and writes the Secrets of repositories and credential templates, with the caller's permissions.

use serde_json::{Value, json};
use windlass_formats::percent;
use windlass_model::{
    repository_settings::{RepositoryEntry, SecretType},
    resource::Kind,
};

use super::{
    error::ArgoError,
    request::{self, ArgoRequest, collection, object},
};

pub(super) async fn list(gate: &ArgoRequest<'_>, kind: SecretType) -> Result<Vec<RepositoryEntry>, ArgoError> {
    let selector = percent::encode(&kind.label_selector());
    let path = format!("{}?labelSelector={selector}", collection(Kind::Secret, gate.control_namespace()));
    Ok(kind.entries(&request::items(&mut gate.get(&path).await?)))
}

/// Creates a Secret from an object of Argo CD's API. `existing` are the other entries of the same type.
pub(super) async fn create(
    gate: &ArgoRequest<'_>,
    kind: SecretType,
    wanted: &Value,
    existing: &[RepositoryEntry],
) -> Result<RepositoryEntry, ArgoError> {
    let secret = kind.new_secret(gate.control_namespace(), &kind.data_from_argo(wanted), existing);
    let created = gate.post(&collection(Kind::Secret, gate.control_namespace()), &secret).await?;
    Ok(RepositoryEntry::decode(kind, &created))
}

/// Updates the Secret of an entry from an object of Argo CD's API.
pub(super) async fn update(
    gate: &ArgoRequest<'_>,
    known: &RepositoryEntry,
    wanted: &Value,
) -> Result<RepositoryEntry, ArgoError> {
    let path = object(Kind::Secret, gate.control_namespace(), &known.secret_name);
    let updated = gate.merge(&path, &known.patch_from_argo(wanted)).await?;
    Ok(RepositoryEntry::decode(known.secret_type, &updated))
}

pub(super) async fn delete(gate: &ArgoRequest<'_>, known: &RepositoryEntry) -> Result<(), ArgoError> {
    gate.delete(&object(Kind::Secret, gate.control_namespace(), &known.secret_name), &json!({})).await.map(drop)
}
