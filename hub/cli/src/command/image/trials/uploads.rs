//! Keeps the trial plans of a large promotion small, because the hub receives only a few large requests at a time.
//!
//! Invariant: a trial uploads every edited file that affects the Applications that are being promoted. The images of the
//! Applications of the other files are known from earlier plans.

use std::collections::{BTreeMap, BTreeSet};

use crate::command::image::{checkout::Files, selection::ApplicationImages};

/// The total size of the edited files from which a trial omits some. It leaves most of a small request, about 1.1 MB of
/// files, to the trial's own edits.
const UPLOADED_BYTES_MAX: usize = 256 << 10;

/// The choice of the edited files that a trial uploads.
#[derive(Clone, Debug, Default)]
pub(super) struct Uploads {
    /// The Applications that each edited file may affect.
    affected: BTreeMap<String, BTreeSet<String>>,
    /// The edited files that are not uploaded, unless a trial edits them again.
    omitted: Files,
    /// The images of the Applications that the omitted files may affect.
    pub(super) known: ApplicationImages,
}

impl Uploads {
    pub(super) fn record(&mut self, path: String, applications: &BTreeSet<String>) {
        self.affected.entry(path).or_default().extend(applications.iter().cloned());
    }

    /// Chooses the files for a promotion of `applications`, and returns whether the choice has changed.
    pub(super) fn choose(
        &mut self,
        edited: &Files,
        applications: &BTreeSet<String>,
        images: ApplicationImages,
    ) -> bool {
        let is_large = edited.values().map(String::len).sum::<usize>() > UPLOADED_BYTES_MAX;
        let (mut omitted, mut others) = (Files::new(), BTreeSet::new());
        for (path, affected) in self.affected.iter().filter(|(_, it)| is_large && it.is_disjoint(applications)) {
            omitted.extend(edited.get(path).map(|text| (path.clone(), text.clone())));
            others.extend(affected);
        }
        self.known = images.into_iter().filter(|(name, _)| others.contains(name)).collect();
        let has_changed = omitted != self.omitted;
        self.omitted = omitted;
        has_changed
    }

    /// Returns those of `files` that a trial has to upload.
    pub(super) fn of(&self, files: &Files) -> Files {
        let needed = files.iter().filter(|(path, text)| self.omitted.get(*path) != Some(text));
        needed.map(|(path, text)| (path.clone(), text.clone())).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_large_edits_of_other_applications_are_omitted() {
        let names = |name: &str| BTreeSet::from([name.to_owned()]);
        let images = || ApplicationImages::from(["a", "b"].map(|name| (name.to_owned(), BTreeSet::new())));
        let files = |bytes: usize| Files::from(["a", "b"].map(|name| (name.to_owned(), "x".repeat(bytes))));
        let mut uploads = Uploads::default();
        for name in ["a", "b"] {
            uploads.record(name.to_owned(), &names(name));
        }
        assert!(!uploads.choose(&files(10), &names("b"), images()));

        let mut large = files(UPLOADED_BYTES_MAX);
        assert!(uploads.choose(&large, &names("b"), images()));
        assert_eq!(Vec::from_iter(uploads.of(&large).keys()), ["b"]);
        assert_eq!(Vec::from_iter(uploads.known.keys()), ["a"]);
        large.insert("a".to_owned(), "edited again".to_owned());
        assert_eq!(uploads.of(&large).len(), 2);
    }
}
