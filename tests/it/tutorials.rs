//! Runs the commands of the manual's tutorials, and checks the output that the pages show.
//!
//! All `sh` blocks of a page run in one Bash session, with an empty home directory and free loopback ports. `shell`
//! blocks, such as the build, are not run. A `text` block shows output of the preceding `sh` block; [`output`] compares
//! it. With `WINDLASS_UPDATE_DOCS=1`, outdated lines are replaced. Review the result, because the choice is heuristic.

mod output;

use std::{env, fs, os::unix::process::CommandExt as _, process::Command, time::Duration};

use anyhow::{Context as _, Result, ensure};
use windlass_tests::{Binaries, Process, Workdir, free_port, scenario, workspace_root};

use crate::reference::is_update_requested;

/// The time limit for a whole tutorial.
const DEADLINE: Duration = Duration::from_secs(300);

/// The addresses that the tutorials listen on. Each run replaces them with free ones.
const SHOWN_ADDRESSES: [&str; 2] = ["127.0.0.1:7443", "127.0.0.1:7444"];

/// The home directory as it appears in the pages' output.
const SHOWN_HOME: &str = "/home/you";

/// The line that the script prints before each block.
const SEPARATOR: &str = "#### next block";

/// Makes the script stop at the first failure, and kills its process group when its standard input closes.
///
/// That input closes when the test drops the [`Process`] or dies, so no hub or agent is left behind. The watcher is
/// started from a subshell, so that the tutorial's `wait` does not wait for it.
const PRELUDE: &str = "set -e -o pipefail
exec 3<&0 < /dev/null
( (read -r _ <&3 || kill -KILL -- -$$) & )
exec 3<&-
";

#[test]
fn the_first_deployment_runs_as_shown() -> Result<()> {
    scenario(check_tutorial("first-deployment"))
}

#[test]
fn the_first_rollout_runs_as_shown() -> Result<()> {
    scenario(check_tutorial("first-rollout"))
}

/// An `sh` block of a page, with the output that the page shows for it.
#[derive(Debug, Default, PartialEq, Eq)]
struct CommandBlock {
    commands: String,
    /// The indexes of the page's lines that show the output.
    output_lines: Vec<usize>,
}

fn command_blocks(lines: &[String]) -> Vec<CommandBlock> {
    let mut blocks: Vec<CommandBlock> = Vec::new();
    let mut language = "";
    for (index, line) in lines.iter().enumerate() {
        if let Some(fence) = line.strip_prefix("```") {
            language = fence;
            blocks.extend((language == "sh").then(CommandBlock::default));
        } else if let Some(block) = blocks.last_mut() {
            match language {
                "sh" => block.commands.extend([line.as_str(), "\n"]),
                "text" if !line.trim().is_empty() => block.output_lines.push(index),
                _ => {}
            }
        }
    }
    blocks
}

async fn check_tutorial(name: &str) -> Result<()> {
    let page = format!("deploy/docs/tutorials/{name}.md");
    let path = workspace_root().join(&page);
    let text = fs::read_to_string(&path).with_context(|| format!("failed to read {page}"))?;
    let mut lines: Vec<String> = text.lines().map(str::to_owned).collect();
    let blocks = command_blocks(&lines);
    ensure!(blocks.iter().any(|block| !block.output_lines.is_empty()), "{page} shows no commands with output");
    let outputs = run_blocks(name, &blocks).await?;

    let mut failures = Vec::new();
    for (block, actual) in blocks.iter().zip(&outputs) {
        let mut missing = Vec::new();
        for &index in &block.output_lines {
            if output::contains_line(actual, &lines[index]) {
                continue;
            }
            match output::most_similar_line(actual, &lines[index]).filter(|_| is_update_requested()) {
                Some(line) => lines[index] = line,
                None => missing.push(format!("{page}:{}: not in the output: {}", index + 1, lines[index])),
            }
        }
        if !missing.is_empty() {
            failures.push(format!("{}\nThe real output was:\n{actual}", missing.join("\n")));
        }
    }
    if is_update_requested() {
        fs::write(&path, lines.join("\n") + "\n").with_context(|| format!("failed to write {page}"))?;
    }
    ensure!(failures.is_empty(), "{}\nSet WINDLASS_UPDATE_DOCS=1 to update reworded lines.", failures.join("\n"));
    Ok(())
}

/// Runs the blocks in one Bash session, and returns the output of each with the page's addresses and home directory.
async fn run_blocks(name: &str, blocks: &[CommandBlock]) -> Result<Vec<String>> {
    let workdir = Workdir::new(name)?;
    let home = workdir.join("home");
    fs::create_dir(&home)?;
    let mut script = PRELUDE.to_owned();
    script.extend(blocks.iter().map(|block| format!("echo '{SEPARATOR}'\n{}", block.commands)));
    let mut replacements = vec![(SHOWN_HOME, home.display().to_string())];
    for shown in SHOWN_ADDRESSES {
        let address = format!("127.0.0.1:{}", free_port()?);
        script = script.replace(shown, &address);
        replacements.push((shown, address));
    }

    let path = format!("{}:{}", Binaries::locate()?.dir().display(), env::var("PATH")?);
    let mut bash = Command::new("bash");
    bash.arg(workdir.write("tutorial.sh", script)?).current_dir(&home).process_group(0);
    bash.env_clear().env("HOME", &home).env("PATH", path).env("GIT_CONFIG_NOSYSTEM", "1");
    let mut session = Process::start_with_open_stdin(name, workdir.path(), bash)?;
    let status = session.wait_for_exit(DEADLINE).await;

    let log = replacements.iter().fold(session.log()?, |log, (shown, actual)| log.replace(actual.as_str(), shown));
    let outputs: Vec<String> = log.split(&format!("{SEPARATOR}\n")).skip(1).map(str::to_owned).collect();
    let (block, output) = blocks.iter().zip(&outputs).next_back().context("Bash did not start the first block")?;
    let details = format!("in this block:\n{}\nIts output was:\n{output}", block.commands);
    let status = status.with_context(|| format!("the tutorial timed out {details}"))?;
    ensure!(status.success() && outputs.len() == blocks.len(), "the tutorial stopped ({status}) {details}");
    Ok(outputs)
}

#[test]
fn output_belongs_to_the_preceding_sh_block() {
    let page = "```shell\nbuild\n```\n```sh\none\ntwo\n```\nprose\n```text\nshown\n\n```\n```sh\nthree\n```";
    let lines: Vec<String> = page.lines().map(str::to_owned).collect();
    let block = |commands: &str, output_lines| CommandBlock { commands: commands.to_owned(), output_lines };
    assert_eq!(command_blocks(&lines), [block("one\ntwo\n", vec![9]), block("three\n", Vec::new())]);
}

#[test]
fn a_failing_command_stops_the_tutorial() -> Result<()> {
    scenario(async {
        let block = |commands: &str| CommandBlock { commands: commands.to_owned(), output_lines: Vec::new() };
        let blocks = [block("echo first\n"), block("false | cat\necho skipped\n"), block("echo never\n")];
        let error = run_blocks("failing", &blocks).await.err().context("the failure was ignored")?.to_string();
        ensure!(error.contains("false | cat") && error.ends_with("Its output was:\n"), "{error}");
        Ok(())
    })
}
