//! Generates the manual's references for conditions and blockers from the code, and tests that the pages are current.

mod blockers;
mod catalogue;
mod conditions;

use std::{env, fs};

use anyhow::{Context as _, Result, ensure};
use windlass_tests::workspace_root;

/// The command that regenerates the pages.
const UPDATE_COMMAND: &str = "WINDLASS_UPDATE_DOCS=1 cargo test -p windlass-tests reference_is_current";

#[test]
fn the_conditions_reference_is_current() -> Result<()> {
    let origin = "tests/it/reference/catalogue.rs and tests/it/reference/conditions.rs";
    check_page("conditions.md", origin, &conditions::blocks())
}

#[test]
fn the_blockers_reference_is_current() -> Result<()> {
    let origin = "protocol/model/src/status/blocker/reason.rs, agent/engine/src/may_delete.rs and tests/it/reference/blockers.rs";
    check_page("blockers.md", origin, &blockers::blocks())
}

/// Returns whether the user asked for generated documentation to be rewritten instead of only checked.
pub(crate) fn is_update_requested() -> bool {
    env::var_os("WINDLASS_UPDATE_DOCS").is_some_and(|value| value == "1")
}

/// Fails if the reference page `name` does not consist of `blocks`. `origin` names the files that define the content.
fn check_page(name: &str, origin: &str, blocks: &[String]) -> Result<()> {
    let path = workspace_root().join("deploy/docs/reference").join(name);
    let text = blocks.join("\n\n");
    let expected = format!("{text}\n\n<!-- Generated from {origin}. To update, run: {UPDATE_COMMAND} -->\n");
    if is_update_requested() {
        fs::write(&path, &expected).with_context(|| format!("failed to write {}", path.display()))?;
    }
    let actual = fs::read_to_string(&path).with_context(|| format!("failed to read {}", path.display()))?;
    ensure!(actual == expected, "deploy/docs/reference/{name} is outdated; run `{UPDATE_COMMAND}`");
    Ok(())
}

/// Returns a Markdown table.
fn table<const COLUMNS: usize>(header: [&str; COLUMNS], rows: impl Iterator<Item = [String; COLUMNS]>) -> String {
    let cell = |text: String| text.replace('|', "\\|").replace('\n', " ");
    let mut lines = vec![format!("| {} |", header.join(" | ")), format!("|{}", "---|".repeat(COLUMNS))];
    lines.extend(rows.map(|row| format!("| {} |", row.map(cell).join(" | "))));
    lines.join("\n")
}
