//! Applies automatic fixes to the text of a file.

use crate::{
    edit,
    finding::{Finding, Fix},
};

/// Applies at most one fix per rule from the findings of one file, skipping fixes that overlap. The caller must lint
/// the result and call again until no fix is left. Fixes are designed so that this loop terminates.
///
/// Returns the new text and the findings that were fixed, or `None` if nothing changed.
#[must_use]
pub fn apply_fixes<'f>(text: &str, findings: &'f [Finding], unsafe_too: bool) -> Option<(String, Vec<&'f Finding>)> {
    let (mut edits, mut done): (Vec<_>, Vec<&Finding>) = (Vec::new(), Vec::new());
    let mut result = None;
    for finding in findings {
        let Some(Fix { edits: more, safe, .. }) = &finding.fix else { continue };
        if !(*safe || unsafe_too) || done.iter().any(|other| other.rule == finding.rule) {
            continue;
        }
        let all = [edits.as_slice(), more].concat();
        if let Some(new) = edit::apply(text, &all).filter(|new| new != text) {
            (edits, result) = (all, Some(new));
            done.push(finding);
        }
    }
    result.map(|new| (new, done))
}
