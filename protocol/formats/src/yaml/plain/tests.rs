//! Tests that the fast path and the full parser produce identical nodes.

use std::{fs, path::Path};

use proptest::prelude::*;

use serde_json::Value;
use windlass_test_support::Random;

use super::super::{Dialect, DuplicateKeys, Error, Limits, Options, load};

const OPTIONS: [Options; 3] = [
    Options {
        dialect: Dialect::Kyaml,
        duplicates: DuplicateKeys::Error,
        limits: Limits { bytes: 16 << 20, depth: 128, documents: 10_000, nodes: 4_000_000, copied_bytes: 64 << 20 },
    },
    Options {
        dialect: Dialect::Sigs,
        duplicates: DuplicateKeys::Merge,
        limits: Limits { bytes: 1 << 20, depth: 3, documents: 2, nodes: 60, copied_bytes: 100 },
    },
    Options { dialect: Dialect::Sigs, duplicates: DuplicateKeys::LastWins, limits: Limits::DEFAULT },
];

/// Compares both parsers on `text`, and returns whether the fast path accepted it.
fn check(text: &str) -> bool {
    OPTIONS.map(|options| {
        let Some(short) = super::documents(text, &options) else { return false };
        let long = load::complete(text, &options);
        let comparable = |all: Vec<super::Document>| -> Vec<_> {
            all.into_iter().map(|document| (document.line, document.warnings, document.node)).collect()
        };
        assert_eq!(Ok(comparable(short)), long.map(comparable), "{text}");
        check_values(text, &options);
        true
    })[0]
}

/// Checks that building JSON values directly gives the same result as converting nodes.
fn check_values(text: &str, options: &Options) {
    let Some(short) = super::read::<Value>(text, options).filter(|_| options.dialect == Dialect::Sigs) else { return };
    let long = load::complete(text, options).unwrap().into_iter();
    let long: Result<Vec<_>, Error> =
        long.map(|document| Ok((document.node.into_value(options.dialect)?, document.line))).collect();
    assert_eq!(Ok(short), long, "{text}");
}

const PIECES: [&str; 44] = [
    " ",
    "  ",
    "\n",
    "\n",
    "\n  ",
    "- ",
    "-",
    ": ",
    ":",
    "#",
    " # c",
    "'",
    "\"",
    "\\",
    "\\n",
    "|",
    "|-\n  x",
    ">",
    "[",
    "]",
    "{",
    "}",
    ", ",
    ",",
    "&a ",
    "*a",
    "!!str ",
    "---\n",
    "...\n",
    "\t",
    "\r",
    "ü",
    "a",
    "a: b\n",
    "? ",
    "<<: ",
    "null",
    "~",
    "|\n    t\n\n",
    "0",
    "a b\n",
    "\n    c",
    ">-\n  x\n  y",
    "\n\n",
];

/// Applies a few random insertions, deletions and repetitions to `text`.
fn mutate(text: &str, random: &mut Random) -> String {
    let mut text: Vec<char> = text.chars().collect();
    for _ in 0..=random.below(3) {
        let at = random.below(text.len() + 1);
        let end = (at + 1 + random.below(4)).min(text.len());
        match random.below(4) {
            0 => drop(text.drain(at..end)),
            1 => {
                let again: Vec<char> = text[at..].iter().take(1 + random.below(40)).copied().collect();
                let to = random.below(text.len() + 1);
                text.splice(to..to, again);
            }
            _ => drop(text.splice(at..at, PIECES[random.below(PIECES.len())].chars())),
        }
    }
    text.into_iter().collect()
}

fn texts(directory: &Path, found: &mut Vec<String>) {
    let mut paths: Vec<_> = fs::read_dir(directory).unwrap().map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    for path in paths {
        if path.is_dir() {
            texts(&path, found);
        } else if path.extension().is_some_and(|extension| extension == "yaml") {
            found.extend(fs::read_to_string(path));
        }
    }
}

const SAMPLE: &str = "# c\napiVersion: v1\nmetadata:\n  name: 'it''s' # c\n  labels: {a: b, \"c\": [1, x]}\n\nlist:\n- a: 1\n  b:\n  - - x\n    - \"q\\\"\\n\"\n- |\n  text\n\n    more\n\n# c\n- {}\nscript: |-\n    a\n    # b\n  # c\nnone:\n\"no\": ~\nlast: a#b:c # d\n---\n- x\n- y: ü\n\
                      ---\nplain: a b\n  c  \n\n\n   - d's\n  # c\nlist:\n- it is\n  \"so\"\n- 'it''s\n\n  so' # c\n- \"a\\n\n  b\\\"\n  \"\n\
                      folded: >-\n  one\n  two\n\n  three\n\nkept: >\n  one\n  two\n\nlast: |\n  no line feed";

#[test]
fn typical_manifests_use_the_fast_path() {
    assert!(check(SAMPLE));
    let mut found = Vec::new();
    texts(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../../hub/render/benches/shop"), &mut found);
    assert!(!found.is_empty() && found.iter().all(|text| check(text)));
}

/// Compares both parsers on mutated manifests from the repository.
/// `WINDLASS_FUZZ_ROUNDS` sets the number of mutations per file.
#[test]
fn both_parsers_agree_on_mutated_manifests() {
    let rounds = std::env::var("WINDLASS_FUZZ_ROUNDS").map_or(4, |rounds| rounds.parse().unwrap());
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let mut found = vec![SAMPLE.to_owned(); 500];
    for directory in ["../../hub/render/benches", "../../hub/render/tests", "../../deploy", "../../tests/it"] {
        texts(&root.join(directory), &mut found);
    }
    let mut random = Random::new(1);
    for text in found.iter().filter(|text| text.len() < 20_000) {
        check(text);
        for _ in 0..rounds {
            check(&mutate(text, &mut random));
        }
    }
}

proptest! {
    #[test]
    fn both_ways_agree_on_pieces(pieces in prop::collection::vec(prop::sample::select(PIECES.to_vec()), 0..12)) {
        check(&pieces.concat());
    }
}
