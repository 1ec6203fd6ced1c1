//! Parses `argocd-notifications-cm` and `argocd-notifications-secret`. An invalid key disables only itself.

mod lookup;
mod secrets;

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use serde_json::Value;
use windlass_formats::suggest;

pub(crate) use self::secrets::SecretValues;
pub use self::secrets::Secrets;
use crate::{
    INSTALLATION, StringMap, catalogue, fields,
    problem::{Problem, ProblemKind},
    services::{Service, Template},
    subscriptions::{self, GlobalSubscription},
    trigger::Trigger,
    variables,
};

/// The name of the ConfigMap with the notification settings.
pub const CONFIG_MAP: &str = "argocd-notifications-cm";
/// The name of the Secret with the values that the settings refer to.
pub const SECRET: &str = "argocd-notifications-secret";

pub(crate) const SUBSCRIPTIONS_KEY: &str = "subscriptions";
const DEFAULT_TRIGGERS_KEY: &str = "defaultTriggers";
/// The first segments of all valid keys.
const KEY_PREFIXES: [&str; 6] = ["service", "template", "trigger", SUBSCRIPTIONS_KEY, DEFAULT_TRIGGERS_KEY, "context"];
/// The maximum number of problems that are reported for one ConfigMap or one object.
pub(crate) const PROBLEMS_MAX: usize = 100;

/// Returns whether the data of `argocd-cmd-params-cm` allows tenants to have their own notification settings.
#[must_use]
pub fn is_self_service_enabled(parameters: &StringMap) -> bool {
    parameters
        .get("notificationscontroller.selfservice.enabled")
        .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The owner of a set of [`Settings`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Scope {
    /// The administrators. As in Argo CD, templates and conditions cannot read `secrets` while self-service is enabled.
    Central { self_service: bool },
    /// A tenant, whose settings apply only to the objects in its namespace.
    Tenant { namespace: String },
}

/// The parsed notification settings of one namespace. `Debug` prints no secret.
#[derive(Clone, Debug)]
pub struct Settings {
    scope: Scope,
    // In these three maps, `None` is a disabled key. It still hides the catalogue's entry of the same name.
    services: BTreeMap<String, Option<Arc<Service>>>,
    templates: BTreeMap<String, Option<TemplateSetting>>,
    triggers: BTreeMap<String, Option<Trigger>>,
    pub(crate) subscriptions: Vec<GlobalSubscription>,
    pub(crate) default_triggers: Vec<String>,
    pub(crate) service_default_triggers: BTreeMap<String, Vec<String>>,
    pub(crate) context: StringMap,
    pub(crate) secrets: SecretValues,
    problems: Vec<Problem>,
}

/// The value of a `template.NAME` key, or a template of the catalogue.
#[derive(Clone, Debug)]
pub(crate) struct TemplateSetting {
    value: Value,
    pub(crate) template: Template,
    /// All Go templates in the value, one per line.
    pub(crate) sources: String,
    pub(crate) is_built_in: bool,
}

static BUILT_IN_TEMPLATES: LazyLock<BTreeMap<&str, TemplateSetting>> = LazyLock::new(|| {
    let parsed = catalogue::TEMPLATES.iter().filter_map(|(name, value)| {
        let template = TemplateSetting::parse(name, value.clone(), &mut Vec::new()).ok()?;
        Some((name.as_str(), TemplateSetting { is_built_in: true, ..template }))
    });
    parsed.collect()
});

impl TemplateSetting {
    fn parse(name: &str, value: Value, warnings: &mut Vec<String>) -> Result<Self, String> {
        let checked = Template::parse(name, &value).map_err(|error| error.to_string())?;
        warnings.extend(checked.warnings);
        let mut sources = String::new();
        for (path, source) in checked.value.sources() {
            variables::parse_template(source).map_err(|error| format!("{path}: {error}"))?;
            sources.push_str(source);
            sources.push('\n');
        }
        Ok(Self { value, template: checked.value, sources, is_built_in: false })
    }
}

impl Settings {
    /// Parses the data of the ConfigMap and the Secret of one namespace. See [`Self::problems`] for the invalid keys.
    #[must_use]
    pub fn parse(scope: Scope, data: &StringMap, secrets: &Secrets) -> Self {
        Self::build(scope, data, Some(secrets))
    }

    /// Returns the problems of the ConfigMap that do not depend on the Secret.
    #[must_use]
    pub fn check(data: &StringMap) -> Vec<Problem> {
        Self::build(Scope::Central { self_service: false }, data, None).problems
    }

    /// Sets `context.argocdUrl`, the base of the links in messages, unless the ConfigMap sets it or `url` is empty.
    #[must_use]
    pub fn with_default_url(mut self, url: &str) -> Self {
        if !url.is_empty() {
            self.context.entry("argocdUrl".to_owned()).or_insert_with(|| url.trim_end_matches('/').to_owned());
        }
        self
    }

    /// Sets `context.installation`, unless the ConfigMap sets it.
    #[must_use]
    pub fn with_default_installation(mut self, name: &str) -> Self {
        if self.installation().is_empty() && !name.is_empty() {
            self.context.insert(INSTALLATION.to_owned(), name.to_owned());
        }
        self
    }

    /// Returns the name that distinguishes the alerts of these hubs from those of others, or an empty string.
    #[must_use]
    pub fn installation(&self) -> &str {
        self.context.get(INSTALLATION).map_or("", String::as_str)
    }

    /// Returns the errors in the settings, followed by the warnings.
    #[must_use]
    pub fn problems(&self) -> &[Problem] {
        &self.problems
    }

    /// Returns the namespace of a tenant's settings, or `None` for the central settings.
    #[must_use]
    pub fn tenant(&self) -> Option<&str> {
        match &self.scope {
            Scope::Central { .. } => None,
            Scope::Tenant { namespace } => Some(namespace),
        }
    }

    /// Returns the value of the variable `secrets`, if templates and conditions may read it.
    pub(crate) fn visible_secrets(&self) -> Option<&Secrets> {
        (self.scope == Scope::Central { self_service: false }).then_some(&*self.secrets.0)
    }

    fn build(scope: Scope, data: &StringMap, secrets: Option<&Secrets>) -> Self {
        let mut settings = Self {
            scope,
            services: BTreeMap::new(),
            templates: BTreeMap::new(),
            triggers: BTreeMap::new(),
            subscriptions: Vec::new(),
            default_triggers: Vec::new(),
            service_default_triggers: BTreeMap::new(),
            context: StringMap::new(),
            secrets: SecretValues(Arc::new(secrets.cloned().unwrap_or_default())),
            problems: Vec::new(),
        };
        for (key, text) in data {
            let mut warnings = Vec::new();
            let hides_secrets = settings.scope == Scope::Central { self_service: true };
            if hides_secrets && key.starts_with("template.") && text.contains(".secrets") {
                warnings.push("`.secrets` is empty while self-service is enabled. Use $KEY in the service".to_owned());
            }
            if let Err(reason) = settings.add(key, text, secrets, &mut warnings) {
                let reason = settings.secrets.redact(&reason);
                settings.problems.push(Problem::invalid(key, reason));
            }
            settings
                .problems
                .extend(warnings.into_iter().take(PROBLEMS_MAX).map(|reason| Problem::ignored(key, reason)));
        }
        if settings.secrets.0.contains_key("notifiers.yaml") {
            settings.problems.push(Problem::new("notifiers.yaml", ProblemKind::ObsoleteFormat));
        }
        let references = settings.check_references();
        settings.problems.extend(references);
        sort_problems(&mut settings.problems);
        settings
    }

    fn add(
        &mut self,
        key: &str,
        text: &str,
        secrets: Option<&Secrets>,
        warnings: &mut Vec<String>,
    ) -> Result<(), String> {
        let (prefix, name) = key.split_once('.').map_or((key, None), |(prefix, name)| (prefix, Some(name)));
        let mut parse = || fields::parse_yaml(text, warnings);
        match (prefix, name) {
            ("service", Some(name)) => {
                let value = parse();
                self.add_service(key, name, value, secrets, warnings)?;
            }
            ("template", Some(name)) => {
                let entry = self.templates.entry(name.to_owned()).or_default();
                let value = parse()?;
                *entry = Some(TemplateSetting::parse(name, value, warnings)?);
            }
            ("trigger", Some(name)) => {
                let entry = self.triggers.entry(name.to_owned()).or_default();
                let value = parse()?;
                *entry = Some(Trigger::parse(&value, catalogue::is_event_trigger(name), warnings)?);
            }
            (SUBSCRIPTIONS_KEY, None) => {
                let value = parse()?;
                self.subscriptions = subscriptions::parse_global(&value, warnings)?;
            }
            (DEFAULT_TRIGGERS_KEY, None) => self.default_triggers = fields::strings(&parse()?, "the value")?,
            (DEFAULT_TRIGGERS_KEY, Some(service)) => {
                // An invalid list must not fall back to the general default triggers.
                let entry = self.service_default_triggers.entry(service.to_owned()).or_default();
                *entry = fields::strings(&parse()?, "the value")?;
            }
            ("context", None) => self.context = parse_context(&parse()?)?,
            ("config", Some("yaml")) => self.problems.push(Problem::new(key, ProblemKind::ObsoleteFormat)),
            _ => {
                let suggestion = suggest::closest(prefix, KEY_PREFIXES)
                    .map(|prefix| name.map_or_else(|| prefix.to_owned(), |name| format!("{prefix}.{name}")))
                    .filter(|suggestion| suggestion != key)
                    .map(|suggestion| suggest::shorten(&suggestion));
                self.problems.push(Problem::new(key, ProblemKind::UnknownKey { suggestion }));
            }
        }
        Ok(())
    }

    fn add_service(
        &mut self,
        key: &str,
        type_and_name: &str,
        value: Result<Value, String>,
        secrets: Option<&Secrets>,
        warnings: &mut Vec<String>,
    ) -> Result<(), String> {
        let (type_name, name) = type_and_name.split_once('.').unwrap_or((type_and_name, type_and_name));
        if name.is_empty() || name.contains('.') {
            return Err("the key must be service.TYPE or service.TYPE.NAME, without further dots".to_owned());
        }
        let entry = self.services.entry(name.to_owned()).or_default();
        if entry.is_some() {
            return Err(format!("another service is already named \"{}\"", suggest::shorten(name)));
        }
        let mut value = value?;
        let missing = secrets::substitute(&mut value, secrets.unwrap_or(&Secrets::new()))?;
        if secrets.is_some() {
            self.problems
                .extend(missing.into_iter().map(|name| Problem::new(key, ProblemKind::MissingSecret { name })));
        }
        match Service::parse(type_name, name, &value) {
            Ok(checked) => {
                warnings.extend(checked.warnings);
                let is_central = matches!(self.scope, Scope::Central { .. });
                *entry = Some(Arc::new(checked.value.central(is_central).hiding(self.secrets.clone())));
                Ok(())
            }
            // Without the Secret, a field with a reference cannot be validated.
            Err(error) if secrets.is_none() && secrets::has_reference(&value, &error.path) => Ok(()),
            Err(error) => Err(error.to_string()),
        }
    }
}

/// Puts errors before warnings, removes duplicates and applies [`PROBLEMS_MAX`].
pub(crate) fn sort_problems(problems: &mut Vec<Problem>) {
    problems.sort_by(|left, right| (!left.is_error(), left).cmp(&(!right.is_error(), right)));
    problems.dedup();
    problems.truncate(PROBLEMS_MAX);
}

fn parse_context(value: &Value) -> Result<StringMap, String> {
    match value {
        Value::Null => Ok(StringMap::new()),
        Value::Object(entries) => entries
            .iter()
            .map(|(name, value)| Ok((name.clone(), fields::string(value, &suggest::shorten(name))?)))
            .collect(),
        _ => Err("the value must be a map of strings".to_owned()),
    }
}
