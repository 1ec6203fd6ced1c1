//! Changes to rendering behavior, each with the state version and the renderer version from which it applies.
//!
//! A hub must be able to render exactly as the previous Windlass version did. It needs this while hubs of two versions
//! run together, and afterwards to determine whether the upgrade or a commit changed an Application. Every change to
//! the output for an existing input therefore gets a variant here, and the code keeps the old behavior for when
//! [`Corrections::has`] returns false. Nothing else is needed: after either version has increased, the hub does not
//! automatically sync Applications whose manifests changed only because of the upgrade.

use windlass_model::renderer::RendererVersion::{
    self, HelmMethods, Kustomize583Helm43, Release02, UnlabelledClaims, WiderInputs,
};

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
    /// `.Values`, `.Template` and `$` have Helm's methods, and `.Files.Lines` keeps a single empty line.
    HelmMethods,
    /// Cluster values can have commas, `*` and a type, and a chart can validate them.
    WiderClusterValues,
    /// The changes from Kustomize 5.8.1 to 5.8.3, except for [`Self::UnlabelledClaims`].
    Kustomize583,
    /// Charts have the duration functions and the default capabilities of Helm 4.3.
    Helm43,
    /// `includeTemplates` does not label the claim templates of a StatefulSet.
    UnlabelledClaims,
}

impl Correction {
    const fn since(self) -> (u32, RendererVersion) {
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
            | Self::Sops => (7, Release02),
            Self::BuildMetadata | Self::SopsYamlSyntax => (8, Release02),
            Self::HelmMethods => (8, HelmMethods),
            Self::WiderClusterValues => (8, WiderInputs),
            Self::Kustomize583 | Self::Helm43 => (8, Kustomize583Helm43),
            Self::UnlabelledClaims => (8, UnlabelledClaims),
        }
    }
}

/// The set of rendering changes that are enabled, determined by the hubs' versions. The default enables all of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Corrections {
    state_version: u32,
    renderer: RendererVersion,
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
        Self { state_version, renderer: RendererVersion::CURRENT }
    }

    /// Returns these corrections without those that are newer than `renderer`.
    #[must_use]
    pub const fn up_to(self, renderer: RendererVersion) -> Self {
        Self { renderer, ..self }
    }

    pub(crate) fn has(self, correction: Correction) -> bool {
        let (state_version, renderer) = correction.since();
        self.state_version >= state_version && self.renderer >= renderer
    }
}
