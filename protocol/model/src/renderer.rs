//! The changes to rendering since Windlass 0.2 that came without a new state version.

use windlass_formats::semver::Version;

/// A stage of the renderer's behaviour. Each includes the changes of the earlier ones.
///
/// A hub must be able to render at every stage, to find out whether the upgrade or a user changed an Application.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RendererVersion {
    /// The behaviour of Windlass 0.2.
    Release02,
    /// The built-in objects of charts have Helm's methods.
    HelmMethods,
    /// Charts see the APIs that only an upgraded agent reports.
    AllKinds,
    /// More forms of cluster values and of chart signatures are accepted.
    WiderInputs,
    /// The behaviour of Kustomize 5.8.3 and Helm 4.3, except for [`Self::UnlabelledClaims`].
    Kustomize583Helm43,
    /// Kustomize's `includeTemplates` does not label the claim templates of a StatefulSet.
    UnlabelledClaims,
}

impl RendererVersion {
    /// All versions, oldest first, each with the first Windlass version that has it.
    const ALL: &[(Self, [u64; 3])] = &[
        (Self::Release02, [0, 2, 0]),
        (Self::HelmMethods, [0, 3, 0]),
        (Self::AllKinds, [0, 3, 0]),
        (Self::WiderInputs, [0, 3, 0]),
        (Self::Kustomize583Helm43, [0, 4, 0]),
        (Self::UnlabelledClaims, [0, 4, 0]),
    ];
    pub const CURRENT: Self = match Self::ALL {
        [.., (newest, _)] => *newest,
        [] => Self::Release02,
    };
    /// The newest version for an agent before 0.4.0. It cannot update a StatefulSet whose claim templates have other labels.
    pub const FOR_AGENTS_BEFORE_04: Self = Self::Kustomize583Helm43;

    /// Returns the newest version that all hubs have, from their software, such as `windlass-hub/0.2.0`. Any leader
    /// then renders the same manifests.
    #[must_use]
    pub fn of<'a>(software: impl Iterator<Item = &'a str>) -> Self {
        let oldest = software.filter_map(|it| Some(Version::parse(it.rsplit('/').next()?).ok()?.numbers)).min();
        let shared = Self::ALL.iter().rfind(|(_, since)| oldest.is_none_or(|oldest| *since <= oldest));
        shared.map_or(Self::Release02, |(version, _)| *version)
    }

    /// Returns the versions before this one, oldest first.
    pub fn earlier(self) -> impl Iterator<Item = Self> {
        Self::ALL.iter().map(|(version, _)| *version).take_while(move |version| *version < self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_oldest_hub_selects_the_version() {
        let own = concat!("windlass-hub/", env!("CARGO_PKG_VERSION"));
        assert_eq!(RendererVersion::of([own, own].into_iter()), RendererVersion::CURRENT);
        assert_eq!(RendererVersion::of([own, "windlass-hub/10.0.0"].into_iter()), RendererVersion::CURRENT);
        assert_eq!(RendererVersion::of([own, "windlass-hub/0.3.0"].into_iter()), RendererVersion::WiderInputs);
        for older in ["windlass-hub/0.1.0", "windlass-hub/0.2.0", "windlass-hub/0.2.11"] {
            assert_eq!(RendererVersion::of([own, older].into_iter()), RendererVersion::Release02, "{older}");
        }
    }
}
