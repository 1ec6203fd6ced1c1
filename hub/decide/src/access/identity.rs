//! The identity of an authenticated caller.

/// The built-in account that has every permission, regardless of the RBAC policy.
pub const ADMIN_ACCOUNT: &str = "admin";
/// The name of callers without credentials, as in Kubernetes. No account name can contain a colon.
const ANONYMOUS_USER: &str = "system:anonymous";

/// An authenticated user, token or client certificate, or an anonymous reader.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    pub origin: Origin,
    /// The name that RBAC policies use: an account, `proj:PROJECT:ROLE`, a certificate's common name, or an SSO `sub`
    /// claim.
    pub subject: String,
    /// A second name that RBAC policies can use: the `federated_claims.user_id` claim of Dex.
    pub alias: Option<String>,
    /// The display name, such as an email address.
    pub name: String,
    pub groups: Vec<String>,
}

/// The way in which an identity was authenticated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Origin {
    Account,
    ProjectRole,
    Certificate,
    /// A single sign-on provider.
    Provider,
    /// No credentials.
    Anonymous,
}

impl Identity {
    /// Returns the identity of a local account.
    #[must_use]
    pub fn account(name: &str) -> Self {
        Self {
            origin: Origin::Account,
            subject: name.to_owned(),
            alias: None,
            name: name.to_owned(),
            groups: Vec::new(),
        }
    }

    /// Returns the identity that all callers without credentials share.
    #[must_use]
    pub fn anonymous() -> Self {
        Self { origin: Origin::Anonymous, ..Self::account(ANONYMOUS_USER) }
    }

    #[must_use]
    pub fn is_anonymous(&self) -> bool {
        self.origin == Origin::Anonymous
    }

    /// Returns the name for audit records. External identities get a prefix, so that they cannot pass for a local
    /// account.
    #[must_use]
    pub fn label(&self) -> String {
        match self.origin {
            Origin::Account | Origin::ProjectRole | Origin::Anonymous => self.name.clone(),
            Origin::Certificate => format!("cert:{}", self.name),
            Origin::Provider => format!("sso:{}", self.name),
        }
    }

    /// Returns the identity for a subject that a permission query names. No credentials are involved.
    #[must_use]
    pub fn named(subject: &str, groups: Vec<String>) -> Self {
        let origin = if subject.starts_with("proj:") { Origin::ProjectRole } else { Origin::Account };
        Self { origin, groups, ..Self::account(subject) }
    }

    /// Returns whether this is the local account `admin`. An SSO user or certificate with the same name is not.
    #[must_use]
    pub fn is_admin(&self) -> bool {
        self.origin == Origin::Account && self.subject == ADMIN_ACCOUNT
    }
}
