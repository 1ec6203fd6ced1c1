//! The adapter for the Kubernetes API of the hub's own namespace: Secrets, and the size of the StatefulSet.

use std::time::Duration;

use k8s_openapi::{
    ByteString,
    api::{apps::v1::StatefulSet, core::v1::Secret},
};
use kube::{Api, Client, api::PostParams};

/// The time limit for one request.
const REQUEST_TIME_MAX: Duration = Duration::from_secs(5);

/// A failed request to the Kubernetes API.
#[derive(Debug, thiserror::Error)]
pub(super) enum KubernetesError {
    #[error("cannot use the ServiceAccount of this Pod; mount its token")]
    Credentials(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// Another writer created, changed or deleted the Secret since it was read.
    #[error("the {0} was changed at the same time")]
    Conflict(String),
    #[error("the Kubernetes API did not respond in time to a request for the {0}; check the network policy")]
    Timeout(String),
    #[error("a request for the {object} failed; check the hub's Role and its access to the Kubernetes API: {cause}")]
    Request { object: String, cause: String },
}

/// A Secret as it was read, or a Secret that does not exist yet. It has no `Debug`, because it contains credentials.
#[derive(Clone)]
pub(super) struct SecretCopy(Secret);

impl SecretCopy {
    pub(super) fn exists(&self) -> bool {
        self.0.metadata.resource_version.is_some()
    }

    /// Returns the value of `key`, with invalid UTF-8 replaced.
    pub(super) fn get(&self, key: &str) -> Option<String> {
        self.0.data.as_ref()?.get(key).map(|value| String::from_utf8_lossy(&value.0).into_owned())
    }

    pub(super) fn set(&mut self, key: &str, value: Option<&str>) {
        let data = self.0.data.get_or_insert_default();
        match value {
            Some(value) => data.insert(key.to_owned(), ByteString(value.as_bytes().to_vec())),
            None => data.remove(key),
        };
    }

    pub(super) fn annotation(&self, key: &str) -> Option<String> {
        self.0.metadata.annotations.as_ref()?.get(key).cloned()
    }

    pub(super) fn remove_annotation(&mut self, key: &str) {
        self.0.metadata.annotations.get_or_insert_default().remove(key);
    }
}

/// A client for the namespace of this Pod.
pub(super) struct OwnNamespace {
    pub(super) name: String,
    client: Client,
}

impl OwnNamespace {
    /// Creates a client from `$KUBECONFIG` or the Pod's ServiceAccount, without contacting the API server.
    pub(super) async fn connect() -> Result<Self, KubernetesError> {
        let mut config = kube::Config::infer().await.map_err(|error| KubernetesError::Credentials(error.into()))?;
        config.default_retry = false;
        config.root_cert = config.root_cert.or_else(windlass_transport::servers::fallback_roots);
        let name = config.default_namespace.clone();
        let client = Client::try_from(config).map_err(|error| KubernetesError::Credentials(error.into()))?;
        Ok(Self { name, client })
    }

    /// Returns `spec.replicas` of a StatefulSet.
    pub(super) async fn replicas(&self, name: &str) -> Result<u32, KubernetesError> {
        let sets = Api::<StatefulSet>::default_namespaced(self.client.clone());
        let set = self.send("StatefulSet", name, Box::pin(sets.get(name))).await?;
        Ok(set.spec.replicas.map_or(1, i32::unsigned_abs))
    }

    /// Reads a Secret. If it does not exist, returns an empty one that [`Self::write`] creates.
    pub(super) async fn read(&self, name: &str) -> Result<SecretCopy, KubernetesError> {
        let secrets = Api::<Secret>::default_namespaced(self.client.clone());
        let found = self.send("Secret", name, Box::pin(secrets.get_opt(name))).await?;
        Ok(SecretCopy(found.unwrap_or_else(|| {
            let mut secret = Secret::default();
            secret.metadata.name = Some(name.to_owned());
            secret.metadata.labels = Some([("app.kubernetes.io/managed-by".into(), "windlass-hub".into())].into());
            secret
        })))
    }

    /// Creates or replaces a Secret, unless it has changed since it was read.
    pub(super) async fn write(&self, secret: &SecretCopy) -> Result<(), KubernetesError> {
        let secrets = Api::<Secret>::default_namespaced(self.client.clone());
        let (name, options) = (secret.0.metadata.name.as_deref().unwrap_or_default(), PostParams::default());
        if secret.exists() {
            self.send("Secret", name, Box::pin(secrets.replace(name, &options, &secret.0))).await.map(drop)
        } else {
            self.send("Secret", name, Box::pin(secrets.create(&options, &secret.0))).await.map(drop)
        }
    }

    async fn send<T>(
        &self,
        kind: &str,
        name: &str,
        request: impl Future<Output = kube::Result<T>>,
    ) -> Result<T, KubernetesError> {
        let object = || format!("{kind} {}/{name}", self.name);
        match tokio::time::timeout(REQUEST_TIME_MAX, request).await {
            Ok(Ok(response)) => Ok(response),
            Ok(Err(kube::Error::Api(status))) if status.code == 409 => Err(KubernetesError::Conflict(object())),
            Ok(Err(kube::Error::Api(status))) => {
                Err(KubernetesError::Request { object: object(), cause: status.message.clone() })
            }
            Ok(Err(error)) => Err(KubernetesError::Request { object: object(), cause: error.to_string() }),
            Err(_) => Err(KubernetesError::Timeout(object())),
        }
    }
}
