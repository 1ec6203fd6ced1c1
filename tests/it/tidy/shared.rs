//! Checks that no file in the repository is a copy of one of the external examples, which the project may not publish.

use std::collections::BTreeMap;

/// The minimum size of a compared file. Smaller files, such as a list of one resource, can be identical by coincidence.
const BYTES_MIN: usize = 64;

/// Returns one violation for each project file that is identical to an original. Files are given as (name, content).
pub(super) fn check(project: &[(String, Vec<u8>)], originals: &[(String, Vec<u8>)]) -> Vec<String> {
    let originals: BTreeMap<&[u8], &str> = originals
        .iter()
        .filter(|(_, content)| content.len() >= BYTES_MIN)
        .map(|(name, content)| (content.as_slice(), name.as_str()))
        .collect();
    project
        .iter()
        .filter_map(|(name, content)| {
            let original = originals.get(content.as_slice())?;
            Some(format!("{name}: a copy of {original}"))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_copy() {
        let file = |name: &str, content: &str| (name.to_owned(), content.as_bytes().to_vec());
        let text = "kind: Deployment\n".repeat(10);
        let originals = [file("apps/web.yaml", &text), file("apps/short.yaml", "resources: []\n")];
        let project = [
            file("tests/data/copy.yaml", &text),
            file("tests/data/own.yaml", &text.replace("Deployment", "DaemonSet")),
            file("tests/data/short.yaml", "resources: []\n"),
        ];
        assert_eq!(check(&project, &originals), ["tests/data/copy.yaml: a copy of apps/web.yaml"]);
    }
}
