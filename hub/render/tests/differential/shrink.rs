//! Shrinks a failing case by removing files and lines while the same difference remains.

use super::{Bench, Difference, kustomization::Files};

/// Returns the smallest variant of `files` found that still shows `difference`.
pub(crate) fn smallest(bench: &Bench, mut files: Files, difference: &Difference) -> Files {
    let differs = |files: &Files| bench.difference(files).as_ref() == Some(difference);
    let mut before = usize::MAX;
    while size(&files) < before {
        before = size(&files);
        for path in files.keys().cloned().collect::<Vec<_>>() {
            let mut without = files.clone();
            without.remove(&path);
            if differs(&without) {
                files = without;
            } else {
                lines(&mut files, &path, &differs);
            }
        }
    }
    files
}

fn size(files: &Files) -> usize {
    files.values().map(String::len).sum()
}

/// Removes progressively smaller ranges of lines from one file.
fn lines(files: &mut Files, path: &str, differs: &dyn Fn(&Files) -> bool) {
    let mut kept: Vec<String> = files[path].split_inclusive('\n').map(str::to_owned).collect();
    let mut length = kept.len().div_ceil(2);
    while length > 0 {
        let mut start = 0;
        while start < kept.len() {
            let mut shorter = kept.clone();
            shorter.drain(start..(start + length).min(kept.len()));
            let mut candidate = files.clone();
            candidate.insert(path.to_owned(), shorter.concat());
            if differs(&candidate) {
                kept = shorter;
                *files = candidate;
            } else {
                start += length;
            }
        }
        length /= 2;
    }
}
