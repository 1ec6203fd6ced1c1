//! The functions and the `repo` variable that conditions and templates share.

use std::{
    cell::Cell,
    rc::Rc,
    sync::{Arc, LazyLock},
};

use windlass_template::{
    go::{self, Functions, Templates, Type, Value},
    notification::{self, Record, function},
    sprig::Time,
};

use crate::repository::{self, AppDetails, CommitMetadata, LookupError, Repository};

/// The name of every parsed template, as it appears in error messages.
pub(crate) const TEMPLATE_NAME: &str = "notification";
/// The maximum number of repository lookups in one evaluation of an Application, or in one message.
const LOOKUPS_MAX: usize = 100;

static FUNCTIONS: LazyLock<Arc<Functions>> = LazyLock::new(|| Arc::new(notification::functions()));

/// Parses one Go template as [`TEMPLATE_NAME`].
pub(crate) fn parse_template(source: &str) -> Result<Templates, go::Error> {
    let mut templates = Templates::new(Arc::clone(&FUNCTIONS));
    templates.parse(TEMPLATE_NAME, source)?;
    Ok(templates)
}

/// The repository lookups of one evaluation or one message.
pub(crate) struct Lookups {
    repository: Arc<dyn Repository>,
    application: serde_json::Value,
    count: Cell<usize>,
    is_pending: Cell<bool>,
}

impl Lookups {
    pub(crate) fn new(repository: Arc<dyn Repository>, application: serde_json::Value) -> Rc<Self> {
        Rc::new(Self { repository, application, count: Cell::new(0), is_pending: Cell::new(false) })
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.is_pending.get()
    }

    /// Returns whether a lookup was pending since the previous call.
    pub(crate) fn take_pending(&self) -> bool {
        self.is_pending.take()
    }

    /// Returns the value of the variable `repo`.
    pub(crate) fn namespace(self: &Rc<Self>) -> Value {
        let text = |convert: fn(&str) -> String| {
            function(&[Type::Text], move |arguments| Ok(convert(&arguments.text(0)).into()))
        };
        let lookups = Rc::clone(self);
        let commit = function(&[Type::Text], move |arguments| {
            lookups
                .run(|repository, application| repository.commit_metadata(application, &arguments.text(0)))
                .map(commit)
        });
        let lookups = Rc::clone(self);
        let details = function(&[], move |_| {
            lookups.run(|repository, application| repository.app_details(application)).map(details)
        });
        let functions = [
            ("RepoURLToHTTPS", text(repository::url_to_https)),
            ("FullNameByRepoURL", text(repository::full_name)),
            ("QueryEscape", text(notification::query_escape)),
            ("GetCommitMetadata", commit),
            ("GetAppDetails", details),
        ];
        Value::map(functions.into_iter().map(|(name, function)| (name.into(), function)).collect())
    }

    fn run<T>(
        &self,
        lookup: impl FnOnce(&dyn Repository, &serde_json::Value) -> Result<T, LookupError>,
    ) -> Result<T, go::Error> {
        if self.application.is_null() {
            return Err("a fleet event (such as a finished rollout) has no Application, so there is no repository to \
                look up"
                .into());
        }
        self.count.set(self.count.get().saturating_add(1));
        if self.count.get() > LOOKUPS_MAX {
            return Err(go::Error::Limit { name: "repository lookups", limit: LOOKUPS_MAX });
        }
        lookup(self.repository.as_ref(), &self.application).map_err(|error| {
            self.is_pending.set(self.is_pending.get() || error == LookupError::Pending);
            error.to_string().into()
        })
    }
}

fn commit(commit: CommitMetadata) -> Value {
    Record::new("shared.CommitMetadata")
        .field("Message", commit.message)
        .field("Author", commit.author)
        .field("Date", Time::from_unix_millis(i64::try_from(commit.date.0).unwrap_or_default()))
        .field("Tags", strings(&commit.tags))
        .into()
}

fn details(details: AppDetails) -> Value {
    let (mut helm, mut kustomize, mut directory) = (Value::Nil, Value::Nil, Value::Nil);
    match details.source_type.as_str() {
        "Helm" => helm = helm_details(&details),
        "Kustomize" => {
            kustomize =
                Record::new("apiclient.KustomizeAppSpec").field("Images", strings(&details.kustomize_images)).into();
        }
        _ => directory = Record::new("apiclient.DirectoryAppSpec").into(),
    }
    Record::new("shared.AppDetail")
        .field("Type", details.source_type)
        .field("Helm", helm)
        .field("Kustomize", kustomize)
        .field("Directory", directory)
        .into()
}

fn helm_details(details: &AppDetails) -> Value {
    let records = |type_name: &'static str, field: &'static str, pairs: &[(String, String)]| {
        let record = |(name, value): &(String, String)| -> Value {
            Record::new(type_name).field("Name", name.as_str()).field(field, value.as_str()).into()
        };
        Value::list(pairs.iter().map(record).collect())
    };
    let find = |pairs: &[(String, String)], wanted: &str| -> Value {
        pairs.iter().find(|(name, _)| name == wanted).map_or("", |(_, value)| value.as_str()).into()
    };
    let (overrides, files) = (&details.helm_parameter_overrides, details.helm_file_parameters.clone());
    let parameters = [overrides.as_slice(), details.helm_parameters.as_slice()].concat();
    Record::new("shared.CustomHelmAppSpec")
        .field("ValueFiles", strings(&details.helm_value_files))
        .field("Values", details.helm_values.as_str())
        .field("Parameters", records("v1alpha1.HelmParameter", "Value", &details.helm_parameters))
        .field("HelmParameterOverrides", records("v1alpha1.HelmParameter", "Value", overrides))
        .field("FileParameters", records("v1alpha1.HelmFileParameter", "Path", &files))
        .method("GetParameterValueByName", &[Type::Text], move |arguments| Ok(find(&parameters, &arguments.text(0))))
        .method("GetFileParameterPathByName", &[Type::Text], move |arguments| Ok(find(&files, &arguments.text(0))))
        .into()
}

fn strings(items: &[String]) -> Value {
    Value::texts(items.iter().map(String::as_str))
}
