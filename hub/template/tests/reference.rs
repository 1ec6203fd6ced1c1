//! Compares the Go template engine with Go itself.
//!
//! The files in `tests/cases` have one template per line, followed by Go's result for the parameters in
//! `tests/cases/data.json`: `= "TEXT"` or `! MESSAGE`. This engine must produce the same result.
//!
//! If `WINDLASS_GOTEMPLATE` points to the `gotemplate` binary (see `tests/tools/gotemplate`), the recorded results are
//! verified and random templates are compared too. `WINDLASS_RECORD=1` writes Go's results into the files.

#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

mod certificates;
mod program;
mod random;

use std::{fs, path::Path};

use serde_json::Value;
use windlass_template::{GoTemplate, Limits, TemplateErrorKind, go::TimeAndSeed};

use self::program::Program;

const CASES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/cases");

/// The result of a template: its output or Go's error message.
type Answer = Result<String, String>;

/// A template from a case file, with its options and recorded result.
struct Case {
    line: usize,
    template: String,
    options: Vec<String>,
    answer: Option<String>,
}

fn data() -> Value {
    serde_json::from_slice(&fs::read(Path::new(CASES).join("data.json")).unwrap()).unwrap()
}

fn ours(template: &str, options: &[String], data: &Value) -> Answer {
    let circumstances = TimeAndSeed { now_millis: 1_700_000_000_000, seed: [7; 32] };
    let rendered = GoTemplate::parse(&Value::from(template), options)
        .and_then(|parsed| parsed.with_time_and_seed(circumstances).render(data, &Limits::default()));
    match rendered {
        Ok(value) => Ok(value.as_str().unwrap().to_owned()),
        Err(error) => match error.kind {
            TemplateErrorKind::Go { message } => Err(message),
            other => Err(format!("LIMIT {other}")),
        },
    }
}

fn recorded(answer: &Answer) -> String {
    match answer {
        Ok(text) => format!("= {}", serde_json::to_string(text).unwrap()),
        Err(message) => format!("! {}", message.replace('\n', "\\n")),
    }
}

/// Parses a case file. Lines starting with `#` are comments, `#options` sets the options for the following cases, and
/// `⏎` is a newline.
fn cases(text: &str) -> Vec<Case> {
    let mut cases: Vec<Case> = Vec::new();
    let mut options = Vec::new();
    for (index, line) in text.lines().enumerate() {
        if let Some(list) = line.strip_prefix("#options") {
            options = list.split_whitespace().map(str::to_owned).collect();
        } else if line.starts_with("= ") || line.starts_with("! ") {
            cases.last_mut().unwrap().answer = Some(line.to_owned());
        } else if !line.starts_with('#') && !line.is_empty() {
            let template = line.replace('⏎', "\n");
            cases.push(Case { line: index + 1, template, options: options.clone(), answer: None });
        }
    }
    cases
}

fn files() -> Vec<std::path::PathBuf> {
    let entries = fs::read_dir(CASES).unwrap().map(|entry| entry.unwrap().path());
    let mut files: Vec<_> = entries.filter(|path| path.extension().is_some_and(|end| end == "txt")).collect();
    files.sort();
    files
}

#[test]
fn cases_match_recorded_go_results() {
    let data = data();
    let (mut count, mut failures) = (0, Vec::new());
    for path in files() {
        for case in cases(&fs::read_to_string(&path).unwrap()) {
            count += 1;
            let wanted = case.answer.unwrap_or_else(|| "no recorded result: run with WINDLASS_RECORD=1".to_owned());
            let given = recorded(&ours(&case.template, &case.options, &data));
            if given != wanted {
                let file = path.file_name().unwrap().display();
                failures.push(format!("{file}:{}: {}\n  Go:   {wanted}\n  here: {given}", case.line, case.template));
            }
        }
    }
    assert!(count > 100, "only {count} cases");
    assert!(failures.is_empty(), "{} of {count} cases:\n{}", failures.len(), failures.join("\n"));
}

#[test]
fn recorded_results_match_go() {
    let Some(mut program) = Program::start() else { return };
    let data = data();
    for path in files() {
        let text = fs::read_to_string(&path).unwrap();
        let answers: Vec<(usize, String, Option<String>)> = cases(&text)
            .into_iter()
            .map(|case| {
                let answer = recorded(&program.ask(&case.template, &data, &case.options));
                (case.line, answer, case.answer)
            })
            .collect();
        if std::env::var_os("WINDLASS_RECORD").is_some() {
            let kept = text.lines().enumerate().filter(|(_, line)| !line.starts_with("= ") && !line.starts_with("! "));
            let mut output = String::new();
            for (index, line) in kept {
                output.push_str(line);
                output.push('\n');
                if let Some((_, answer, _)) = answers.iter().find(|(number, _, _)| *number == index + 1) {
                    output.push_str(answer);
                    output.push('\n');
                }
            }
            fs::write(&path, output).unwrap();
        } else {
            for (line, answer, recorded) in answers {
                assert_eq!(Some(answer), recorded, "{}:{line}", path.display());
            }
        }
    }
}

/// Removes YAML and JSON parser details from an error message, because their wording differs from Go's.
fn without_parser(message: String) -> String {
    let end = ["error calling fromYaml:", "error calling mustFromJson:"].iter().find_map(|words| message.find(words));
    message[..end.unwrap_or(message.len())].to_owned()
}

/// A failure prints its seed. Set `WINDLASS_SEED=N` to start from that seed.
#[test]
fn random_templates_match_go() {
    let Some(mut program) = Program::start() else { return };
    let number = |name: &str, default| std::env::var(name).map_or(default, |text| text.parse().unwrap());
    let first: u64 = number("WINDLASS_SEED", 0);
    let data = data();
    let mut failures = Vec::new();
    let mut texts = 0;
    for seed in first..first + number("WINDLASS_TEMPLATES", 3_000) {
        let template = random::template(seed);
        let wanted = program.ask(&template, &data, &[]).map_err(without_parser);
        let given = ours(&template, &[], &data).map_err(without_parser);
        texts += usize::from(wanted.is_ok());
        // Ignore limit errors, because Go has no limits.
        if given != wanted && !given.as_ref().is_err_and(|message| message.starts_with("LIMIT")) {
            failures.push(format!("seed {seed}: {template}\n  Go:   {wanted:?}\n  here: {given:?}"));
        }
    }
    assert!(texts > 100, "only {texts} templates rendered successfully, too few for a meaningful comparison");
    assert!(failures.is_empty(), "{} differences:\n{}", failures.len(), failures[..failures.len().min(40)].join("\n"));
}
