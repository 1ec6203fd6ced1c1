//! Signs in to Google Artifact Registry with the service account of the metadata server, as on GKE and Compute Engine.

use std::time::Duration;

use super::issuer::{Issuer, lifetime};
use crate::{Credentials, SourceError};

pub(super) async fn registry_login(issuer: &Issuer<'_>) -> Result<(Credentials, Option<Duration>), SourceError> {
    let host = issuer.environment.get("GCE_METADATA_HOST").unwrap_or("metadata.google.internal");
    let url = format!("http://{host}/computeMetadata/v1/instance/service-accounts/default/token");
    let request = issuer.local_client()?.get(url).header("Metadata-Flavor", "Google");
    let response = issuer.json("Google's metadata server", request).await?;
    let password = issuer.field(&response, "access_token")?;
    Ok((Credentials::Basic { username: "oauth2accesstoken".to_owned(), password }, Some(lifetime(&response))))
}
