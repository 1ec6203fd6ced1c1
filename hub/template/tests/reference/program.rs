//! A client for the `gotemplate` binary, which renders templates with Go one at a time.

use std::{
    io::{BufRead as _, BufReader, Write as _},
    process::{Child, ChildStdin, ChildStdout, Command, Stdio},
};

use serde_json::{Value, json};

use crate::skip;

/// A running `gotemplate` process.
pub(crate) struct Program {
    process: Child,
    questions: Option<ChildStdin>,
    answers: BufReader<ChildStdout>,
}

impl Program {
    /// Starts `gotemplate`. Returns `None` and prints a note if `WINDLASS_GOTEMPLATE` is unset, and panics if the
    /// binary is missing.
    pub(crate) fn start() -> Option<Self> {
        let program = skip::peer("WINDLASS_GOTEMPLATE")?;
        let mut command = Command::new(&program);
        // The engine's local time zone is always UTC.
        command.env("TZ", "UTC").stdin(Stdio::piped()).stdout(Stdio::piped());
        let mut process = command.spawn().unwrap_or_else(|error| {
            panic!("{}: {error}: run tests/tools/gotemplate/build, or unset WINDLASS_GOTEMPLATE", program.display())
        });
        let questions = process.stdin.take();
        let answers = BufReader::new(process.stdout.take().unwrap());
        Some(Self { process, questions, answers })
    }

    /// Renders a template with Go and returns its output or error message.
    pub(crate) fn ask(&mut self, template: &str, data: &Value, options: &[String]) -> Result<String, String> {
        let question = json!({"template": template, "data": data, "options": options});
        writeln!(self.questions.as_mut().unwrap(), "{question}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        let answer: Value = serde_json::from_str(&answer).unwrap_or_else(|error| panic!("{template}: {error}"));
        match (answer["text"].as_str(), answer["error"].as_str()) {
            (Some(text), None) => Ok(text.to_owned()),
            (_, error) => Err(error.unwrap().to_owned()),
        }
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        // The process exits when its input is closed.
        drop(self.questions.take());
        let _ = self.process.wait();
    }
}
