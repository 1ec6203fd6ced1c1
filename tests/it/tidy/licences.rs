//! Checks that every dependency has an allowed licence, and that none adds a second TLS stack.
//!
//! `.deny.toml` has the same rules for cargo-deny, which also checks security advisories.

use std::collections::BTreeSet;

use anyhow::{Context as _, Result};
use serde_json::Value;

/// The allowed licences: permissive ones, and MPL-2.0, whose copyleft covers only its own files.
const LICENCES: [&str; 14] = [
    "0BSD",
    "Apache-2.0",
    "Apache-2.0 WITH LLVM-exception",
    "BSD-2-Clause",
    "BSD-3-Clause",
    "BSL-1.0",
    "CC0-1.0",
    "CDLA-Permissive-2.0",
    "ISC",
    "MIT",
    "MIT-0",
    "MPL-2.0",
    "Unicode-3.0",
    "Zlib",
];

/// Crates that would add a second TLS or crypto provider next to ring.
///
/// rustls panics if it has two providers, and these crates need a C toolchain or a system library.
const BANNED: [&str; 5] = ["aws-lc-rs", "aws-lc-sys", "native-tls", "openssl", "openssl-sys"];

/// A package in the resolved dependency graph.
#[derive(Debug, Clone)]
pub(super) struct Package {
    name: String,
    licence: Option<String>,
}

/// Returns one violation for each package that is banned or lacks an allowed licence.
pub(super) fn check(packages: &[Package]) -> Vec<String> {
    let mut violations = Vec::new();
    for Package { name, licence } in packages {
        if BANNED.contains(&name.as_str()) {
            violations.push(format!("{name} must not be in the graph (cargo tree -i {name})"));
        }
        match licence.as_deref().map(allows) {
            Some(Ok(true)) => {}
            Some(Ok(false)) => {
                let licence = licence.as_deref().unwrap_or_default();
                violations.push(format!("{name}: licence {licence} is not allowed"));
            }
            Some(Err(error)) => violations.push(format!("{name}: {error:#}")),
            None => violations.push(format!("{name}: declares no licence")),
        }
    }
    violations
}

/// Returns one violation for each allowed licence or banned crate that is missing from `.deny.toml`.
pub(super) fn check_deny_file(text: &str) -> Vec<String> {
    LICENCES
        .iter()
        .chain(&BANNED)
        .filter(|name| !text.contains(&format!("\"{name}\"")))
        .map(|name| format!(".deny.toml does not list {name}"))
        .collect()
}

/// Extracts the packages of the resolved dependency graph from the output of `cargo metadata`.
pub(super) fn packages(metadata: &Value) -> Result<Vec<Package>> {
    let nodes =
        metadata.pointer("/resolve/nodes").and_then(Value::as_array).context("cargo metadata resolved nothing")?;
    let used: BTreeSet<&str> = nodes.iter().filter_map(|node| node["id"].as_str()).collect();
    let packages = metadata["packages"].as_array().context("cargo metadata names no packages")?;
    packages
        .iter()
        .filter(|package| package["id"].as_str().is_some_and(|id| used.contains(id)))
        .map(|package| {
            Ok(Package {
                name: package["name"].as_str().context("a package without a name")?.to_owned(),
                licence: package["license"].as_str().map(str::to_owned),
            })
        })
        .collect()
}

/// Returns whether the allowed licences satisfy an SPDX expression. Supports AND, OR, WITH, parentheses, and the legacy
/// `/` for OR.
fn allows(expression: &str) -> Result<bool> {
    let spaced = expression.replace('(', " ( ").replace(')', " ) ").replace('/', " OR ");
    let mut words = spaced.split_whitespace().peekable();
    let met = any_of(&mut words).with_context(|| format!("licence {expression:?}"))?;
    anyhow::ensure!(words.next().is_none(), "licence {expression:?} has unexpected trailing text");
    Ok(met)
}

type Words<'a> = std::iter::Peekable<std::str::SplitWhitespace<'a>>;

fn any_of(words: &mut Words<'_>) -> Result<bool> {
    let mut met = all_of(words)?;
    while words.next_if_eq(&"OR").is_some() {
        met |= all_of(words)?;
    }
    Ok(met)
}

fn all_of(words: &mut Words<'_>) -> Result<bool> {
    let mut met = one(words)?;
    while words.next_if_eq(&"AND").is_some() {
        met &= one(words)?;
    }
    Ok(met)
}

fn one(words: &mut Words<'_>) -> Result<bool> {
    let word = words.next().context("ends too early")?;
    if word == "(" {
        let met = any_of(words)?;
        words.next_if_eq(&")").context("a parenthesis is not closed")?;
        return Ok(met);
    }
    if words.next_if_eq(&"WITH").is_some() {
        let exception = words.next().context("WITH is followed by nothing")?;
        return Ok(LICENCES.contains(&format!("{word} WITH {exception}").as_str()));
    }
    // A plus sign also offers later versions of the licence.
    Ok(LICENCES.contains(&word.strip_suffix('+').unwrap_or(word)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn evaluates_expressions() {
        for (expression, wanted) in [
            ("MIT", true),
            ("GPL-3.0-only", false),
            ("MPL-2.0+", true),
            ("GPL-2.0+", false),
            ("MIT/Apache-2.0", true),
            ("MIT OR GPL-3.0-only", true),
            ("MIT AND GPL-3.0-only", false),
            ("GPL-3.0-only OR MIT AND ISC", true),
            ("(GPL-3.0-only OR MIT) AND Unicode-3.0", true),
            ("MIT AND (GPL-3.0-only OR LGPL-2.1-only)", false),
            ("Apache-2.0 WITH LLVM-exception", true),
            ("MIT WITH LLVM-exception", false),
        ] {
            assert_eq!(allows(expression).unwrap(), wanted, "{expression}");
        }
        for broken in ["", "MIT OR", "(MIT", "MIT ISC", "MIT WITH"] {
            assert!(allows(broken).is_err(), "{broken}");
        }
    }

    #[test]
    fn finds_bad_packages() {
        let package =
            |name: &str, licence: Option<&str>| Package { name: name.to_owned(), licence: licence.map(str::to_owned) };
        let packages = [
            package("serde", Some("MIT OR Apache-2.0")),
            package("copyleft", Some("GPL-3.0-only")),
            package("unlicensed", None),
            package("openssl-sys", Some("MIT")),
        ];
        let wanted = [
            "copyleft: licence GPL-3.0-only is not allowed",
            "unlicensed: declares no licence",
            "openssl-sys must not be in the graph (cargo tree -i openssl-sys)",
        ];
        assert_eq!(check(&packages), wanted);
    }

    #[test]
    fn finds_a_gap_in_the_deny_file() {
        let names: Vec<String> = LICENCES.iter().chain(&BANNED).map(|name| format!("{name:?}")).collect();
        assert!(check_deny_file(&names.join("\n")).is_empty());
        assert_eq!(check_deny_file(&names[1..].join("\n")), [".deny.toml does not list 0BSD"]);
    }
}
