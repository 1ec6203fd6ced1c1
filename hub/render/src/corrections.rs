//! Changes to rendering behavior, each with the state version from which it applies.
//!
//! A hub must be able to render exactly as the previous Windlass version did. It needs this while hubs of two versions
//! run together, and afterwards to determine whether the upgrade or a commit changed an Application. Every change to
//! the output for an existing input therefore gets a variant here, and the code keeps the old behavior for when
//! [`Corrections::has`] returns false. Nothing else is needed: after each state version increase, the hub does not
//! automatically sync Applications whose manifests changed only because of the upgrade.

/// A change to how sources are rendered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Correction {
    /// A block scalar at the end of a manifest or values file gets the same trailing newlines as in Argo CD.
    FinalLineBreak,
    /// Empty `directory`, `helm` and `kustomize` blocks of `spec.source` do not select a tool.
    EmptyToolBlocks,
    /// A kustomization takes precedence over a `Chart.yaml` in the same directory.
    KustomizationBeforeChart,
    /// A value file that is listed or matched more than once is applied only at its first position.
    UniqueValueFiles,
    /// Patterns in `valueFiles` have Argo CD's syntax and order, and must match a file.
    ValueFilePatterns,
    /// Every comma in a Helm parameter is escaped, including a leading or repeated one.
    ParameterCommas,
    /// Charts see the Kubernetes version without a vendor's suffix.
    PlainKubeVersion,
    /// A chart without a destination namespace sees the namespace `default`.
    DefaultReleaseNamespace,
    /// `ARGOCD_APP_NAME` includes the namespace of an Application outside the control namespace.
    QualifiedAppName,
    /// `ignoreMissingComponents` skips every component that is not a path in the repository.
    LiteralComponents,
    /// A list whose `items` is null contains no resources.
    NullLists,
    /// The encrypted values of SOPS files become references, which the agent resolves.
    Sops,
    /// Manifests and Helm values in SOPS files may have merge keys, and documents with only comments.
    SopsYamlSyntax,
    /// `buildMetadata` records a `PrefixSuffixTransformer` once, and a JSON patch can replace the origin annotation.
    BuildMetadata,
}

impl Correction {
    const fn since(self) -> u32 {
        match self {
            Self::FinalLineBreak
            | Self::EmptyToolBlocks
            | Self::KustomizationBeforeChart
            | Self::UniqueValueFiles
            | Self::ValueFilePatterns
            | Self::ParameterCommas
            | Self::PlainKubeVersion
            | Self::DefaultReleaseNamespace
            | Self::QualifiedAppName
            | Self::LiteralComponents
            | Self::NullLists
            | Self::Sops => 7,
            Self::BuildMetadata | Self::SopsYamlSyntax => 8,
        }
    }
}

/// The set of rendering changes that are enabled, determined by the hub's state version. The default enables all of
/// them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrections {
    state_version: u32,
}

impl Default for Corrections {
    fn default() -> Self {
        Self::at(u32::MAX)
    }
}

impl Corrections {
    /// Returns the corrections that apply at a version of the hub's state.
    #[must_use]
    pub const fn at(state_version: u32) -> Self {
        Self { state_version }
    }

    pub(crate) const fn has(self, correction: Correction) -> bool {
        self.state_version >= correction.since()
    }
}
