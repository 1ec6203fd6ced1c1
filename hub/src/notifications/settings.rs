//! Reads the notification settings from the replicated state, and parses them again only when they change.

use std::{collections::BTreeMap, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::Value;
use windlass_decide::projects::is_tenant;
use windlass_formats::json;
use windlass_hub_core::{ObjectKey, ObjectRecord, State, notifications::Destination};
use windlass_hub_state::sealing::Sealer;
use windlass_model::{
    ids::StateRevision,
    resource::{Kind, SETTINGS_CONFIG_MAP},
};
use windlass_notify::{
    CONFIG_MAP, Rules, SECRET, Scope, Secrets, Settings, StringMap, is_self_service_enabled,
    services::{Service, ServiceKind},
};

use super::pacing::Audience;

const PARAMETERS_CONFIG_MAP: &str = "argocd-cmd-params-cm";

/// The number of random characters in the default name of the installation.
const INSTALLATION_SUFFIX_CHARS: usize = 6;

/// The resource versions of the ConfigMap and the Secret of one namespace.
type Versions = [Option<StateRevision>; 2];

/// The settings of one namespace.
#[derive(Debug)]
struct Parsed {
    versions: Versions,
    settings: Arc<Settings>,
    has_global_subscriptions: bool,
    reads_details: bool,
    reads_clock: bool,
}

/// The central settings and those of the tenants.
#[derive(Debug)]
pub(super) struct SettingsCache {
    /// The resource versions of the two ConfigMaps that `is_self_service` and `url` come from.
    general_versions: Versions,
    is_self_service: bool,
    url: String,
    central: Parsed,
    tenants: BTreeMap<String, Parsed>,
}

impl Default for SettingsCache {
    fn default() -> Self {
        let central = Parsed::new(Scope::Central { self_service: false }, &StringMap::new(), &Secrets::new(), ("", ""));
        let tenants = BTreeMap::new();
        Self { general_versions: [None; 2], is_self_service: false, url: String::new(), central, tenants }
    }
}

impl SettingsCache {
    /// Brings the settings up to date, and returns whether they have changed.
    pub(super) fn refresh(&mut self, state: &State, sealer: &Sealer) -> bool {
        let general = [PARAMETERS_CONFIG_MAP, SETTINGS_CONFIG_MAP]
            .map(|name| state.object(&ObjectKey::new(Kind::ConfigMap, state.control_namespace(), name)));
        let general_versions = general.map(|record| record.map(|record| record.revision));
        let mut is_all_new = false;
        if std::mem::replace(&mut self.general_versions, general_versions) != general_versions {
            let [parameters, mut settings] = general.map(|record| data(record.map(|record| &**record)));
            let new = (is_self_service_enabled(&parameters), settings.remove("url").unwrap_or_default());
            is_all_new = (new.0, &new.1) != (self.is_self_service, &self.url);
            (self.is_self_service, self.url) = new;
        }
        let mut has_changed = is_all_new || self.central.versions != versions(state, state.control_namespace());
        if has_changed {
            let central = self.parse(state, sealer, state.control_namespace());
            is_all_new |= central.settings.installation() != self.central.settings.installation();
            self.central = central;
        }
        let mut known = std::mem::take(&mut self.tenants);
        let is_self_service = self.is_self_service;
        for (key, _) in state.objects(Kind::ConfigMap, None).filter(|(key, _)| key.name.name == CONFIG_MAP) {
            let namespace = &key.name.namespace;
            if namespace != state.control_namespace() && (is_self_service || is_tenant(state, namespace)) {
                let current =
                    known.remove(namespace).filter(|it| !is_all_new && it.versions == versions(state, namespace));
                has_changed |= current.is_none();
                let parsed = current.unwrap_or_else(|| self.parse(state, sealer, namespace));
                self.tenants.insert(namespace.clone(), parsed);
            }
        }
        has_changed || !known.is_empty()
    }

    fn parse(&self, state: &State, sealer: &Sealer, namespace: &str) -> Parsed {
        let is_central = namespace == state.control_namespace();
        let installation =
            if is_central { default_installation(state) } else { self.central.settings.installation().to_owned() };
        let scope = match namespace {
            _ if is_central => Scope::Central { self_service: self.is_self_service },
            _ => Scope::Tenant { namespace: namespace.to_owned() },
        };
        let [config_map, secret] = objects(state, namespace);
        let secrets = secret.map(|record| decrypt(sealer, namespace, record)).unwrap_or_default();
        Parsed {
            versions: versions(state, namespace),
            ..Parsed::new(scope, &data(config_map), &secrets, (&self.url, &installation))
        }
    }

    /// Returns the settings that apply to an object in `namespace`.
    pub(super) fn rules(&self, namespace: &str) -> Rules<'_> {
        Rules { central: &self.central.settings, tenant: self.tenants.get(namespace).map(|it| &*it.settings) }
    }

    /// Returns the settings that define a destination's service, unless the tenant's settings no longer apply.
    pub(super) fn of(&self, destination: &Destination) -> Option<&Arc<Settings>> {
        let parsed = destination.tenant.as_ref().map_or(Some(&self.central), |namespace| self.tenants.get(namespace));
        parsed.map(|parsed| &parsed.settings)
    }

    /// Returns the central settings, and those of each tenant with its namespace.
    pub(super) fn namespaces(&self) -> impl Iterator<Item = (Option<&String>, &Settings)> {
        let tenants = self.tenants.iter().map(|(namespace, parsed)| (Some(namespace), &*parsed.settings));
        std::iter::once((None, &*self.central.settings)).chain(tenants)
    }

    fn service(&self, destination: &Destination) -> Option<&Service> {
        self.of(destination)?.service(&destination.service).map(|service| &**service)
    }

    /// Returns the type of a destination's service, unless the settings lack it.
    pub(super) fn kind(&self, destination: &Destination) -> Option<ServiceKind> {
        self.service(destination).map(Service::kind)
    }

    /// Returns the hash of a destination's address and key, if it can have incidents.
    pub(super) fn endpoint(&self, to: &Destination) -> Option<String> {
        let endpoints = self.service(to)?.incident_endpoints(&to.recipient);
        endpoints.into_iter().find(|(recipient, _)| *recipient == to.recipient).map(|(_, endpoint)| endpoint)
    }

    /// Returns the destination that has the address and key of a removed one, in the settings of the same namespace.
    pub(super) fn successor(&self, removed: &Destination, endpoint: &str) -> Option<Destination> {
        let settings = self.of(removed)?;
        settings.service_names().find_map(|name| {
            let endpoints = settings.service(name)?.incident_endpoints(&removed.recipient);
            let (recipient, _) = endpoints.into_iter().find(|(_, other)| other == endpoint)?;
            Some(Destination { tenant: removed.tenant.clone(), service: name.to_owned(), recipient })
        })
    }

    pub(super) fn audience(&self, destination: &Destination) -> Audience {
        use ServiceKind::{Email, GoogleChat, Mattermost, Slack, Teams, Telegram};

        match self.kind(destination) {
            Some(Email | GoogleChat | Mattermost | Slack | Teams | Telegram) => Audience::People,
            _ if self.service(destination).is_some_and(Service::has_github_limits) => Audience::Github,
            _ => Audience::Programs,
        }
    }

    pub(super) fn has_global_subscriptions(&self) -> bool {
        self.all().any(|parsed| parsed.has_global_subscriptions)
    }

    /// Returns whether a trigger for `namespace` may read a status field that is added when an Application is read.
    pub(super) fn reads_details(&self, namespace: &str) -> bool {
        self.central.reads_details || self.tenants.get(namespace).is_some_and(|parsed| parsed.reads_details)
    }

    /// Returns whether a trigger can become true although the Application does not change.
    pub(super) fn reads_clock(&self) -> bool {
        self.all().any(|parsed| parsed.reads_details || parsed.reads_clock)
    }

    fn all(&self) -> impl Iterator<Item = &Parsed> {
        std::iter::once(&self.central).chain(self.tenants.values())
    }
}

impl Parsed {
    fn new(scope: Scope, data: &StringMap, secrets: &Secrets, (url, installation): (&str, &str)) -> Self {
        let settings = Arc::new(
            Settings::parse(scope, data, secrets).with_default_url(url).with_default_installation(installation),
        );
        let rules = Rules { central: &settings, tenant: None };
        Self {
            versions: [None; 2],
            has_global_subscriptions: data.contains_key("subscriptions"),
            reads_details: rules.reads_details(),
            reads_clock: rules.reads_clock(),
            settings,
        }
    }
}

/// Returns a name that differs between installations and survives a restore. The trust domain alone is not enough,
/// because it can be configured.
fn default_installation(state: &State) -> String {
    let random = state.object(&ObjectKey::new(Kind::Namespace, "", "default")).map_or("", |record| record.uid.as_str());
    format!("{}-{}", state.meta().trust_domain, random.chars().take(INSTALLATION_SUFFIX_CHARS).collect::<String>())
}

fn objects<'a>(state: &'a State, namespace: &str) -> [Option<&'a ObjectRecord>; 2] {
    [(Kind::ConfigMap, CONFIG_MAP), (Kind::Secret, SECRET)]
        .map(|(kind, name)| state.object(&ObjectKey::new(kind, namespace, name)).map(|record| &**record))
}

fn versions(state: &State, namespace: &str) -> Versions {
    objects(state, namespace).map(|record| record.map(|record| record.revision))
}

/// Returns the data of a ConfigMap.
pub(super) fn data(record: Option<&ObjectRecord>) -> StringMap {
    record.map(|record| strings(&record.value(), &["data"])).unwrap_or_default()
}

/// Returns the string entries of the map at `path`.
pub(super) fn strings(object: &Value, path: &[&str]) -> StringMap {
    let entries = json::at(object, path).and_then(Value::as_object).into_iter().flatten();
    entries.filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned()))).collect()
}

fn decrypt(sealer: &Sealer, namespace: &str, record: &ObjectRecord) -> Secrets {
    let mut secret = record.value();
    if let Some(Err(error)) = record.sealed.as_ref().map(|sealed| sealer.join_secret(&mut secret, sealed)) {
        tracing::error!(%error, namespace, "cannot decrypt {SECRET}; notifications that need its keys will fail");
    }
    strings(&secret, &["data"]).into_iter().filter_map(|(key, text)| Some((key, STANDARD.decode(text).ok()?))).collect()
}
