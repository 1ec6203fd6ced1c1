//! Renders SOPS files without decrypting them: each encrypted value becomes a reference that the agent resolves.
//!
//! Helm value files are the exception, because a chart computes with its values. They are decrypted only if the caller supplies
//! keys in [`SopsOptions::helm`].

use std::{collections::BTreeMap, sync::Arc};

use serde_json::{Value, json};
use windlass_formats::yaml;
use windlass_model::{
    manifest,
    resource::allows_unresolved_secrets,
    sops::{SopsPolicy, SopsPolicyError, kind_entry},
};
use windlass_sops::{CIPHERTEXT_START, DataKeys, FileError, ResourceError, SopsError, SopsFile};

use crate::{
    environment::RecordedEnvironment,
    error::{Problem, ProblemKind, RenderError},
    reader::Reader,
    secrets,
};

/// The settings for sources with SOPS files. The default decrypts nothing.
#[derive(Clone, Debug, Default)]
pub struct SopsOptions {
    /// The settings of the Application's project. If they are unknown, only the agent checks them.
    pub project: Option<Result<SopsPolicy, SopsPolicyError>>,
    pub helm: HelmSecrets,
}

/// The treatment of Helm value files with a `secrets://` URL.
#[derive(Clone, Debug, Default)]
pub enum HelmSecrets {
    /// The source is refused.
    #[default]
    Refuse,
    /// Each encrypted value is replaced with a constant. The result must never be deployed.
    Placeholders,
    /// The project's keys cannot be used, for this reason.
    Unavailable(String),
    /// The files are decrypted. `version` changes whenever the keys do.
    Decrypt { keys: Arc<dyn DataKeys>, version: String },
}

/// The SOPS files that one rendering has read.
#[derive(Default)]
pub(crate) struct SopsFiles {
    /// `None` if encrypted files are left as they are.
    options: Option<SopsOptions>,
    files: BTreeMap<String, SopsFile>,
    /// The decrypted and other secret Helm values, which no message may quote.
    concealed: Vec<String>,
}

fn refusal(error: impl ToString) -> Problem {
    Problem::new(ProblemKind::UnresolvedSecret, error.to_string())
}

/// Parses a file of manifests or Helm values.
fn parse_input(path: &str, text: &str) -> Result<SopsFile, SopsError> {
    SopsFile::parse(path, text).map(SopsFile::into_yaml_input)
}

/// Returns the text of a file that has an encrypted value.
fn encrypted_text(content: &[u8]) -> Option<&str> {
    std::str::from_utf8(content).ok().filter(|text| text.contains(CIPHERTEXT_START))
}

/// Returns whether a field outside the SOPS metadata is an encrypted value.
fn has_encrypted_value(value: &Value) -> bool {
    match value {
        Value::String(text) => text.starts_with(CIPHERTEXT_START),
        Value::Array(items) => items.iter().any(has_encrypted_value),
        Value::Object(fields) => {
            !secrets::is_carrier(value) && fields.iter().any(|(key, field)| key != "sops" && has_encrypted_value(field))
        }
        Value::Null | Value::Bool(_) | Value::Number(_) => false,
    }
}

impl SopsFiles {
    pub(crate) fn new(environment: &RecordedEnvironment<'_>) -> Self {
        let is_enabled = !environment.allows_unresolved_secrets;
        Self { options: is_enabled.then(|| environment.sops.clone()), ..Self::default() }
    }

    pub(crate) const fn is_enabled(&self) -> bool {
        self.options.is_some()
    }

    fn policy(&self) -> Option<&SopsPolicy> {
        self.options.as_ref()?.project.as_ref()?.as_ref().ok()
    }

    /// Returns whether the agent must decrypt a document. Custom resources are left to their controllers unless the project lists
    /// their kind.
    fn needs_agent(&self, document: &Value) -> bool {
        let (kind, version) = (manifest::kind(document), manifest::api_version(document));
        let is_ours = secrets::is_built_in(manifest::group_version(document).0)
            || version.starts_with(CIPHERTEXT_START)
            || self.policy().is_some_and(|policy| policy.permits_kind(document));
        let mut fields = document.as_object().into_iter().flatten().filter(|(key, _)| *key != "sops");
        is_ours
            && !kind.is_empty()
            && !allows_unresolved_secrets(document)
            && fields.any(|(_, value)| has_encrypted_value(value))
    }

    /// Returns a file of manifests with references in place of its encrypted values, or `None` if it needs no change.
    pub(crate) fn manifests(&mut self, path: &str, content: &[u8]) -> Result<Option<Vec<u8>>, Problem> {
        let Some(text) = self.options.as_ref().and_then(|_| encrypted_text(content)) else { return Ok(None) };
        // The caller reports a syntax error.
        let documents = match serde_json::from_str(text) {
            Ok(document) => vec![document],
            Err(_) => {
                // Parsing the SOPS file reports a duplicate key.
                let options = yaml::Options { duplicates: yaml::DuplicateKeys::LastWins, ..yaml::Options::default() };
                let documents = yaml::values(content, &options).unwrap_or_default();
                documents.into_iter().map(|document| document.value).collect()
            }
        };
        if !documents.iter().any(|document| self.needs_agent(document)) {
            return Ok(None);
        }
        for field in ["apiVersion", "kind", "metadata"] {
            if documents.iter().filter_map(|document| document.get(field)).any(has_encrypted_value) {
                return Err(refusal(ResourceError::Field(field.to_owned())).in_file(path));
            }
        }
        let file = parse_input(path, text).map_err(|error| refusal(error).in_file(path))?;
        let replaced = file.with_references();
        self.add(&file);
        Ok(Some(replaced))
    }

    /// Returns the input file of a generator if SOPS has encrypted it.
    pub(crate) fn generator_input(&mut self, path: &str, content: &[u8]) -> Result<Option<SopsFile>, Problem> {
        let Some(text) = self.options.as_ref().and_then(|_| encrypted_text(content)) else { return Ok(None) };
        match SopsFile::parse(path, text) {
            Ok(file) => {
                self.add(&file);
                Ok(Some(file))
            }
            // The check of the generator's inputs names the field.
            Err(SopsError::NoMetadata) => Ok(None),
            Err(error) => Err(refusal(error).in_file(path)),
        }
    }

    fn add(&mut self, file: &SopsFile) {
        self.files.entry(file.id().to_owned()).or_insert_with(|| file.clone());
    }

    /// Returns whether `secrets://` value files can be read.
    pub(crate) fn reads_helm_values(&self) -> bool {
        self.options.as_ref().is_some_and(|options| !matches!(options.helm, HelmSecrets::Refuse))
    }

    /// Returns the values in a `secrets://` file. As in helm-secrets, a file that is not encrypted is used as it is.
    pub(crate) fn helm_values(
        &mut self,
        path: &str,
        content: Arc<[u8]>,
        namespace: &str,
    ) -> Result<Arc<[u8]>, Problem> {
        let (Some(options), Some(text)) = (&self.options, encrypted_text(&content)) else { return Ok(content) };
        let here = |error: SopsError| refusal(error).in_file(path);
        let file = parse_input(path, text).map_err(here)?;
        match &options.helm {
            HelmSecrets::Refuse => Ok(content),
            HelmSecrets::Placeholders => Ok(file.with_placeholders().into()),
            HelmSecrets::Unavailable(reason) => Err(refusal(reason).in_file(path)),
            HelmSecrets::Decrypt { keys, .. } => {
                let decrypted = file.decrypt(&[&**keys]).map_err(here)?;
                decrypted.check_namespace(namespace, false).map_err(here)?;
                self.concealed.extend(decrypted.secret_values());
                Ok(decrypted.content().into())
            }
        }
    }

    /// Adds values that [`Self::redact`] removes.
    pub(crate) fn conceal(&mut self, values: Vec<String>) {
        self.concealed.extend(values);
    }

    /// Removes secret values from a message, which a chart can fill with any of its values.
    pub(crate) fn redact(&self, message: &mut String) {
        if !self.concealed.is_empty() {
            *message = windlass_model::secrets::redact(message, &[&json!({"values": self.concealed})]);
        }
    }

    pub(crate) fn redact_error(&self, mut error: RenderError) -> RenderError {
        error.problems.iter_mut().for_each(|problem| self.redact(&mut problem.message));
        error
    }

    /// Adds the files that a manifest refers to, and returns their size.
    fn attach(&self, resource: &mut Value) -> Result<usize, Problem> {
        let title = secrets::title(resource);
        let here = |error: ResourceError| match error {
            ResourceError::File(FileError { file, error }) => refusal(error).in_file(&file),
            other => refusal(other).with_context(&title),
        };
        let files = windlass_sops::attach(resource, &self.files).map_err(here)?;
        let Some(first) = files.first() else { return Ok(0) };
        match self.options.as_ref().and_then(|options| options.project.as_ref()) {
            Some(Err(error)) => Err(refusal(error).with_context("the AppProject is invalid")),
            Some(Ok(policy)) if !policy.has_keys() => Err(here(ResourceError::NoKeys(first.path().to_owned()))),
            Some(Ok(policy)) if !policy.permits_kind(resource) => {
                Err(here(ResourceError::Kind(kind_entry(resource))).in_file(first.path()))
            }
            Some(Ok(_)) | None => Ok(files.iter().map(|file| file.text().len()).sum()),
        }
    }
}

/// Adds to each manifest the encrypted files that it refers to, if the project permits that.
pub(crate) fn attach_files(reader: &mut Reader<'_>, manifests: &mut [Value]) -> Result<(), Problem> {
    if reader.sops.files.is_empty() {
        return Ok(());
    }
    manifests.iter_mut().try_for_each(|resource| {
        let bytes = reader.sops.attach(resource)?;
        reader.charge_bytes(bytes)
    })
}
