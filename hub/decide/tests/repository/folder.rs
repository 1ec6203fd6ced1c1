//! A test directory that acts as the Git repository for the ApplicationSets in it.

use std::{
    fs,
    path::{Path, PathBuf},
    sync::Arc,
};

use serde_json::Value;
use windlass_decide::{
    projects::{ResolvedDestination, check_application},
    settings::validate::{Scope, prune, validate},
};
use windlass_formats::{json, yaml};
use windlass_generate::{
    GenerateLimits, GeneratedApplication, Selection, SourceFile, SourceUnavailable, Sources, generate,
};
use windlass_hub_core::ObjectKey;
use windlass_model::{
    ids::NamespacedName,
    resource::{AppProjectSpec, ApplicationSetSpec, ApplicationSpec, GitItem, Kind, parse},
};

pub(crate) struct Folder(pub(crate) PathBuf);

impl Folder {
    /// Returns the single object in a YAML file.
    pub(crate) fn object(&self, file: &str) -> Value {
        let options = yaml::Options { duplicates: yaml::DuplicateKeys::MergeInArgo, ..yaml::Options::default() };
        let mut documents = yaml::values(&fs::read(self.0.join(file)).unwrap(), &options).unwrap();
        assert_eq!(documents.len(), 1, "{file}");
        documents.remove(0).value
    }

    /// Parses the `spec` in a file, and asserts that it has no unknown fields.
    pub(crate) fn spec<T: windlass_model::resource::Typed>(&self, file: &str) -> T {
        let parsed = parse::<T>("spec", &self.object(file)["spec"]).unwrap();
        assert_eq!(parsed.unknown, Vec::<String>::new(), "{file}");
        parsed.value
    }

    /// Generates the Applications of the ApplicationSet in a file, and asserts that there are no warnings.
    pub(crate) fn generate(&self, file: &str) -> Vec<GeneratedApplication> {
        let name = json::text(&self.object(file), &["metadata", "name"]).to_owned();
        let set: ApplicationSetSpec = self.spec(file);
        let made = generate(&NamespacedName::new("argocd", name), &set, &[], self, &GenerateLimits::default()).unwrap();
        assert!(made.iter().all(|one| one.warnings.is_empty()), "{made:?}");
        made
    }

    /// Returns the generated Applications that a project denies, each with the reason.
    pub(crate) fn denied(&self, set: &str, project: &str) -> Vec<(String, String)> {
        let name = json::text(&self.object(project), &["metadata", "name"]).to_owned();
        let project: AppProjectSpec = self.spec(project);
        let mut denied = Vec::new();
        for one in self.generate(set) {
            let spec: ApplicationSpec = parse("spec", &one.spec).unwrap().value;
            let destination = ResolvedDestination::as_written(&spec.destination);
            let app = NamespacedName::new(&*one.namespace, &*one.name);
            let denials = check_application(&name, Some(&project), &app, "argocd", &spec, &destination);
            denied.extend(denials.into_iter().map(|denial| (one.name.clone(), denial.message)));
        }
        denied
    }

    /// Validates each YAML file in `folders` against the schema of its kind, and returns the number of files.
    pub(crate) fn check_schemas(&self, folders: &[&str]) -> usize {
        let mut seen = 0;
        for folder in folders {
            for entry in fs::read_dir(self.0.join(folder)).unwrap() {
                let path = entry.unwrap().path();
                if path.extension().is_some_and(|extension| extension == "yaml") {
                    self.check_schema(path.strip_prefix(&self.0).unwrap().to_str().unwrap());
                    seen += 1;
                }
            }
        }
        seen
    }

    fn check_schema(&self, file: &str) {
        let mut value = self.object(file);
        let kind = Kind::of(json::text(&value, &["apiVersion"]), json::text(&value, &["kind"])).unwrap();
        let names = ["namespace", "name"].map(|field| json::text(&value, &["metadata", field]).to_owned());
        let key = ObjectKey::new(kind, names[0].as_str(), names[1].as_str());
        let before = value.clone();
        assert_eq!(prune(kind, Scope::Main, &mut value), Vec::<String>::new(), "{file}");
        validate(&key, Scope::Main, &value).unwrap();
        assert_eq!(value, before, "{file}: nothing is taken away and nothing is added");
    }
}

impl Sources for Folder {
    fn files(&self, _: &str, _: &str, items: &[GitItem]) -> Result<Vec<SourceFile>, SourceUnavailable> {
        let mut files = Vec::new();
        collect(&self.0, "", &mut files);
        let wanted = Selection::files(items);
        files.retain(|file| wanted.has(&file.path));
        Ok(files)
    }

    fn directories(&self, _: &str, _: &str, _: &[GitItem]) -> Result<Vec<String>, SourceUnavailable> {
        Ok(Vec::new())
    }
}

fn collect(folder: &Path, prefix: &str, files: &mut Vec<SourceFile>) {
    for entry in fs::read_dir(folder).unwrap() {
        let entry = entry.unwrap();
        let path = format!("{prefix}{}", entry.file_name().into_string().unwrap());
        if entry.file_type().unwrap().is_dir() {
            collect(&entry.path(), &format!("{path}/"), files);
        } else {
            files.push(SourceFile { path, content: Arc::from(fs::read(entry.path()).unwrap()) });
        }
    }
}
