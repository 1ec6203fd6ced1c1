//! Mistakes in notification settings and subscriptions. Each one names its key and the next step.

use std::fmt;

use windlass_formats::suggest::{self, shorten};

/// A mistake in a key of `argocd-notifications-cm` or in a subscription annotation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Problem {
    /// The key of the ConfigMap, or the name of the annotation.
    pub key: String,
    pub kind: ProblemKind,
}

/// The cause of a [`Problem`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ProblemKind {
    /// The value cannot be used, so the key is disabled.
    Invalid { reason: String },
    /// The key belongs to the configuration format of 2020.
    ObsoleteFormat,
    /// The key is not a notification setting.
    UnknownKey { suggestion: Option<String> },
    /// A part of the value has no effect. The rest is used.
    Ignored { reason: String },
    /// A service refers to a key that the Secret does not have.
    MissingSecret { name: String },
    /// The key refers to a trigger, template or service that is not defined.
    Undefined { kind: NameKind, name: String, suggestion: Option<String> },
    /// The key refers to a trigger, template or service whose own key is invalid.
    Disabled { kind: NameKind, name: String },
    /// A subscription is written as `TYPE:NAME`, which only Windlass accepts.
    TypeAsService { service_type: String, name: String },
    /// A subscription names no trigger, and there are no default triggers.
    NoTrigger,
    /// A service cannot deliver to the recipient of a subscription.
    InvalidRecipient { service: String, reason: String },
    /// A condition exceeded a limit of the evaluator, so it is treated as false.
    ConditionTooExpensive { reason: String },
    /// A condition has failed with an error, so it is treated as false.
    ConditionFailed { reason: String },
    /// An object has more subscriptions than the limit. The others are ignored.
    TooManySubscriptions { limit: usize },
    /// A tenant's triggers together exceed this number of steps for one object. The rest is not evaluated.
    TriggersTooExpensive { limit: usize },
    /// A tenant's triggers have recently exceeded their share of the hub's time.
    Throttled,
}

/// The kinds of named settings.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum NameKind {
    Service,
    Template,
    Trigger,
}

impl Problem {
    pub(crate) fn new(key: &str, kind: ProblemKind) -> Self {
        Self { key: key.to_owned(), kind }
    }

    pub(crate) fn invalid(key: &str, reason: impl Into<String>) -> Self {
        Self::new(key, ProblemKind::Invalid { reason: reason.into() })
    }

    pub(crate) fn ignored(key: &str, reason: impl Into<String>) -> Self {
        Self::new(key, ProblemKind::Ignored { reason: reason.into() })
    }

    /// Returns whether the problem prevents notifications. Any other problem is a warning.
    #[must_use]
    pub const fn is_error(&self) -> bool {
        !matches!(
            self.kind,
            ProblemKind::UnknownKey { .. }
                | ProblemKind::Ignored { .. }
                | ProblemKind::MissingSecret { .. }
                | ProblemKind::TypeAsService { .. }
        )
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", shorten(&self.key), self.kind)
    }
}

impl std::error::Error for Problem {}

impl fmt::Display for ProblemKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Invalid { reason } => {
                write!(f, "{}. This key is disabled until you correct it", reason.trim_end_matches('.'))
            }
            Self::ObsoleteFormat => f.write_str(
                "this obsolete format is not supported. Move its content to `service.*`, `template.*` and `trigger.*` \
                 keys of argocd-notifications-cm",
            ),
            Self::UnknownKey { suggestion } => {
                write!(f, "unknown key{}. Correct or remove it", suggest::hint(suggestion.as_deref()))
            }
            Self::Ignored { reason } => f.write_str(reason),
            Self::MissingSecret { name } => {
                let name = shorten(name);
                write!(
                    f,
                    "${name} is not replaced with a secret value. Add the key \"{name}\" to the Secret \
                    argocd-notifications-secret"
                )
            }
            Self::Undefined { kind, name, suggestion } => write!(
                f,
                "{kind} \"{}\" is not defined{}. Correct the name, or define the {kind} in argocd-notifications-cm",
                shorten(name),
                suggest::hint(suggestion.as_deref())
            ),
            Self::Disabled { kind, name } => write!(
                f,
                "{kind} \"{}\" is disabled because it is invalid. Correct it in argocd-notifications-cm",
                shorten(name)
            ),
            Self::TypeAsService { service_type, name } => write!(
                f,
                "no service is named \"{service_type}\", so Windlass uses the {service_type} service \"{name}\". Argo \
                 CD would send nothing. Subscribe to \"{name}\" instead of \"{service_type}:{name}\""
            ),
            Self::NoTrigger => f.write_str(
                "the subscription has no trigger. Name a trigger, or set `defaultTriggers` in argocd-notifications-cm",
            ),
            Self::InvalidRecipient { service, reason } => write!(
                f,
                "invalid recipient for service \"{}\": {}. Correct the subscription",
                shorten(service),
                reason.trim_end_matches('.')
            ),
            Self::ConditionFailed { reason } => {
                write!(
                    f,
                    "the condition fails, so nothing is sent: {reason}. Correct it, and write `?.` after an optional field"
                )
            }
            Self::ConditionTooExpensive { reason } => {
                write!(f, "the condition is treated as false: {reason}. Simplify the condition")
            }
            Self::TriggersTooExpensive { limit } => write!(
                f,
                "this trigger and later ones are skipped, because the triggers of this namespace need more than {limit} \
                 steps for one object. Simplify their conditions"
            ),
            Self::Throttled => f.write_str(
                "the triggers of this namespace have recently exceeded their share of the hub's time, so its messages \
                 can be late, and short states can be missed. Simplify their conditions",
            ),
            Self::TooManySubscriptions { limit } => {
                write!(f, "only {limit} subscriptions apply to one object, and the others are ignored. Remove some")
            }
        }
    }
}

impl fmt::Display for NameKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Service => "service",
            Self::Template => "template",
            Self::Trigger => "trigger",
        })
    }
}
