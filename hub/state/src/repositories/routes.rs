//! Keeps one Secret's credentials from a route that the restricted author of another Secret has chosen.
//!
//! The hub drops the credentials and keeps the route. Another route could lead to another server, whose manifests would prune
//! resources.

use windlass_model::repository_url::CredentialScope;
use windlass_source::{Access, Repository, ServiceAccount};

use super::{Repositories, RepositorySecret, scope::without_credentials, take_keys};

impl Repositories {
    /// Removes the credentials, stored or in the URL, that a restricted author could read on the route of `repository`.
    pub(super) fn withhold_exposed(&self, repository: &mut Repository, wanted: &CredentialScope) {
        let login = self.secrets_for(wanted).find(|entry| entry.has_credentials());
        let exact = || self.exact.iter().filter(|entry| entry.reach.is(wanted));
        // These Secrets supply the options. Those of a project never apply to another Secret's credentials.
        let choosers = [
            login.or_else(|| self.templates.iter().find(|entry| entry.reach.contains(wanted))),
            exact().find(|entry| entry.has_credentials()).or_else(|| exact().next()),
            self.secrets_for(wanted).find(|entry| entry.charts.is_some() && repository.chart.is_some()),
        ];
        let password = self.secrets_for(wanted).find(|entry| entry.credentials.is_some());
        let [are_keys_exposed, is_password_exposed] = [login, password].map(|owner| {
            let mut restricted =
                choosers.iter().flatten().filter(|entry| entry.is_restricted && entry.project.is_empty());
            owner.is_some_and(|owner| restricted.any(|entry| entry.exposes(Some(&**owner), repository)))
        });
        // The author of a Secret knows the credentials in its own URL.
        let is_url_exposed = choosers
            .iter()
            .flatten()
            .any(|entry| entry.is_restricted && entry.url != repository.url.trim() && entry.exposes(None, repository));
        if is_url_exposed && !wanted.is_ssh() {
            repository.registered_url = Some(without_credentials(repository.url.trim()));
        }
        if are_keys_exposed {
            take_keys(&mut repository.access, &Access::default());
        }
        if is_password_exposed {
            repository.credentials = None;
        }
    }
}

impl RepositorySecret {
    /// Returns whether the Secret selects a proxy, plain HTTP or unverified TLS.
    pub(super) fn sets_route(&self) -> bool {
        !self.access.proxy.is_empty() || self.access.tls.is_unverified || self.forces_http() || self.has_http_url()
    }

    fn forces_http(&self) -> bool {
        self.charts.as_ref().is_some_and(|chart| chart.is_plain)
    }

    fn has_http_url(&self) -> bool {
        self.reach.canonical_url().starts_with("http://")
    }

    /// Returns whether `repository` has a revealing option from this Secret that `owner` has not chosen too.
    fn exposes(&self, owner: Option<&Self>, repository: &Repository) -> bool {
        let (access, chart) = (&repository.access, repository.chart.as_ref());
        let is_unverified = access.tls.is_unverified || chart.is_some_and(|chart| chart.tls.is_unverified);
        let is_plain = chart.is_some_and(|chart| chart.is_plain);
        let has_own_proxy = !access.proxy.is_empty()
            && access.proxy == self.access.proxy
            && owner.is_none_or(|owner| access.proxy != owner.access.proxy);
        // The proxy's owner may have the key of an added CA, and the archive of a chart may have an HTTP URL.
        let is_readable = is_unverified
            || is_plain
            || self.has_http_url()
            || has_plain_token_url(access)
            || !access.roots.is_empty()
            || chart.is_some_and(|chart| chart.passes_credentials);
        (has_own_proxy && is_readable)
            || (is_unverified
                && self.access.tls.is_unverified
                && owner.is_none_or(|owner| !owner.access.tls.is_unverified))
            || (is_plain && self.forces_http() && !owner.is_some_and(Self::forces_http))
    }
}

/// Returns whether a key is exchanged for a token without TLS.
fn has_plain_token_url(access: &Access) -> bool {
    let is_plain = |url: &str| url.to_lowercase().starts_with("http:");
    access.installation.as_ref().is_some_and(|installation| is_plain(&installation.api))
        || matches!(access.service_account.as_deref(), Some(ServiceAccount::Azure(it)) if is_plain(&it.authority))
}
