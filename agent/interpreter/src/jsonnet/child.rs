//! The child process that evaluates one Jsonnet file.

use std::{
    collections::BTreeMap,
    io::{self, stdin, stdout},
    rc::Rc,
};

use rsjsonnet_lang::{
    arena::Arena,
    interner::InternedStr,
    program::{Callbacks, EvalError, EvalStackTraceItem, ImportError, NativeError, Program, Thunk, Value},
    span::{SpanContextId, SpanId},
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use windlass_formats::yaml;
use windlass_model::jsonnet::{Failure, Input};

use super::{ChildMessage, EvaluationRequest, TEXT_MAX, failure, messages};
use crate::frame;

/// The maximum stack depth. go-jsonnet allows 500 nested calls, but this library also counts fields and variables as
/// frames. The limit is higher so that any file that works in go-jsonnet works here.
const FRAMES_MAX: usize = 5_000;
/// The maximum length of an error message in characters. Jsonnet's `error` accepts a string of any length.
const MESSAGE_MAX: usize = 2_000;

/// Jsonnet code that is prepended to the first line of each file for compatibility with go-jsonnet. It makes the base64
/// functions use UTF-8, and `parseYaml` parse like Kubernetes.
const PRELUDE: &str = "local __std = std; local std = __std + { \
    base64(input):: __std.base64(if __std.isString(input) then __std.encodeUTF8(input) else input), \
    base64Decode(str):: __std.decodeUTF8(__std.base64DecodeBytes(str)), \
    parseYaml(str):: __std.parseJson(__std.native('__yaml')(str)) }; ";

pub(super) fn serve() -> io::Result<()> {
    let order: EvaluationRequest = frame::read(&mut stdin())?;
    let (memory, seconds) = (order.bounds.memory_bytes, order.bounds.processor_seconds);
    for (resource, most) in [(Resource::As, memory), (Resource::Cpu, seconds), (Resource::Core, 0)] {
        // Set only the soft limit, because its signal shows the parent which limit was exceeded.
        let maximum = getrlimit(resource).maximum;
        setrlimit(resource, Rlimit { current: Some(most.min(maximum.unwrap_or(most))), maximum })?;
    }
    let content = frame::read_bytes(&mut stdin(), TEXT_MAX)?;
    let arena = Arena::new();
    let mut program = Program::new(&arena);
    program.set_max_stack(FRAMES_MAX);
    program.register_native_func(program.intern_str("__yaml"), &[program.intern_str("str")]);
    match Files::default().evaluate(&mut program, &order, content.into()) {
        Ok(text) => {
            frame::write(&mut stdout(), &ChildMessage::Done)?;
            frame::write_bytes(&mut stdout(), text.as_bytes(), TEXT_MAX)
        }
        Err(failure) => {
            let message = failure.message.chars().take(MESSAGE_MAX).collect();
            frame::write(&mut stdout(), &ChildMessage::Failed(Failure { message, ..failure }))
        }
    }
}

#[derive(Clone)]
struct SourceFile {
    path: String,
    content: Rc<[u8]>,
}

/// The files loaded during one evaluation.
#[derive(Default)]
struct Files<'p> {
    loaded: Vec<(SpanContextId, SourceFile)>,
    /// Resolved imports, keyed by importing file and import path. They are cached because an import inside a function
    /// is resolved on every call.
    found: BTreeMap<(String, String), SourceFile>,
    /// The value of each file, keyed by path, so that a file is evaluated only once.
    values: BTreeMap<String, Thunk<'p>>,
    /// The reason for the last failed import or native call. The library's error types cannot carry it.
    refused: Option<Failure>,
}

impl<'p> Files<'p> {
    fn evaluate(
        &mut self,
        program: &mut Program<'p>,
        order: &EvaluationRequest,
        content: Rc<[u8]>,
    ) -> Result<String, Failure> {
        for (name, input) in &order.inputs.variables {
            let value = self.input(program, format!("<extvar:{name}>"), input)?;
            program.add_ext_var(program.intern_str(name), &value);
        }
        let main = self.load(program, &SourceFile { path: order.path.clone(), content })?;
        let mut value = program.eval_value(&main, self).map_err(|error| self.explain(program, &error))?;
        if value.is_function() {
            let mut arguments = Vec::new();
            for (name, input) in &order.inputs.arguments {
                arguments
                    .push((program.intern_str(name), self.input(program, format!("<top-level-arg:{name}>"), input)?));
            }
            value = program.eval_call(&main, &[], &arguments, self).map_err(|error| self.explain(program, &error))?;
        }
        let text = program.manifest_json(&value, false).map_err(|error| self.explain(program, &error))?;
        let fits = u32::try_from(text.len()).is_ok_and(|length| length <= TEXT_MAX);
        if fits {
            Ok(text)
        } else {
            Err(failure(format!("the Jsonnet output is larger than the limit of {TEXT_MAX} bytes")))
        }
    }

    fn input(&mut self, program: &mut Program<'p>, path: String, input: &Input) -> Result<Thunk<'p>, Failure> {
        match input {
            Input::Text(text) => Ok(program.value_to_thunk(&Value::string(text))),
            Input::Code(code) => self.load(program, &SourceFile { path, content: code.as_bytes().into() }),
        }
    }

    fn load(&mut self, program: &mut Program<'p>, text: &SourceFile) -> Result<Thunk<'p>, Failure> {
        if let Some(known) = self.values.get(&text.path) {
            return Ok(known.clone());
        }
        let text =
            &SourceFile { path: text.path.clone(), content: [PRELUDE.as_bytes(), &text.content].concat().into() };
        let (context, _) = program.span_manager_mut().insert_source_context(text.content.len());
        self.loaded.push((context, text.clone()));
        let value = program.load_source(context, &text.content, true, &text.path).map_err(|error| {
            let (span, message) = messages::of_loading(&error);
            Failure { place: self.place(program, span), ..failure(message) }
        })?;
        self.values.insert(text.path.clone(), value.clone());
        Ok(value)
    }

    fn find(&mut self, program: &Program<'p>, from: SpanId, path: &str) -> Result<SourceFile, ImportError> {
        let importer = self.text(program, from).map(|(text, _)| text.path.clone()).unwrap_or_default();
        let key = (importer, path.to_owned());
        if let Some(known) = self.found.get(&key) {
            return Ok(known.clone());
        }
        let answer = request_import(&key.0, path).unwrap_or_else(|error| Err(error.to_string()));
        let text =
            answer.map_err(|message| self.refuse(Failure { place: self.place(program, from), ..failure(message) }))?;
        self.found.insert(key, text.clone());
        Ok(text)
    }

    fn refuse(&mut self, failure: Failure) -> ImportError {
        self.refused = Some(failure);
        ImportError
    }

    /// Returns the file that contains a span and the span's start offset, or `None` for a span in the standard library.
    fn text(&self, program: &Program<'p>, span: SpanId) -> Option<(&SourceFile, usize)> {
        let (context, start, _) = program.span_manager().get_span(span);
        self.loaded.iter().find(|(known, _)| *known == context).map(|(_, text)| (text, start))
    }

    fn place(&self, program: &Program<'p>, span: SpanId) -> Option<(String, u32)> {
        let (text, start) = self.text(program, span).filter(|(_, start)| *start >= PRELUDE.len())?;
        let line = text.content.get(..start)?.split(|byte| *byte == b'\n').count();
        Some((text.path.clone(), u32::try_from(line).ok()?))
    }

    /// Converts an evaluation error to a failure located at the innermost stack frame in the user's code.
    fn explain(&mut self, program: &Program<'p>, error: &EvalError) -> Failure {
        self.refused.take().unwrap_or_else(|| {
            let (span, message) = messages::of_evaluation(&error.kind);
            let mut spans = span.into_iter().chain(error.stack_trace.iter().rev().filter_map(messages::span));
            Failure { place: spans.find_map(|span| self.place(program, span)), ..failure(message) }
        })
    }
}

impl<'p> Callbacks<'p> for Files<'p> {
    fn import(&mut self, program: &mut Program<'p>, from: SpanId, path: &str) -> Result<Thunk<'p>, ImportError> {
        let text = self.find(program, from, path)?;
        self.load(program, &text).map_err(|failure| self.refuse(failure))
    }

    fn import_str(&mut self, program: &mut Program<'p>, from: SpanId, path: &str) -> Result<String, ImportError> {
        Ok(String::from_utf8_lossy(&self.find(program, from, path)?.content).into_owned())
    }

    fn import_bin(&mut self, program: &mut Program<'p>, from: SpanId, path: &str) -> Result<Vec<u8>, ImportError> {
        Ok(self.find(program, from, path)?.content.to_vec())
    }

    /// Discards `std.trace` output, which may contain secrets.
    fn trace(&mut self, _: &mut Program<'p>, _: &str, _: &[EvalStackTraceItem]) {}

    /// Parses YAML for `std.parseYaml`. This is the only native function; [`PRELUDE`] calls it.
    fn native_call(
        &mut self,
        _: &mut Program<'p>,
        _: InternedStr<'p>,
        arguments: &[Value<'p>],
    ) -> Result<Value<'p>, NativeError> {
        let text = arguments.first().and_then(Value::to_string).ok_or(NativeError)?;
        let options = yaml::Options { duplicates: yaml::DuplicateKeys::LastWins, ..yaml::Options::default() };
        let documents = yaml::values(text.as_bytes(), &options).map_err(|error| {
            self.refused = Some(failure(format!("std.parseYaml: {error}")));
            NativeError
        })?;
        let mut values: Vec<_> = documents.into_iter().map(|document| document.value).collect();
        let is_stream = text.lines().any(|line| line.starts_with("---"));
        let value = if is_stream { values.into() } else { values.pop().unwrap_or_default() };
        Ok(Value::string(&serde_json::Value::to_string(&value)))
    }
}

fn request_import(from: &str, path: &str) -> io::Result<Result<SourceFile, String>> {
    frame::write(&mut stdout(), &ChildMessage::Import { from: from.to_owned(), path: path.to_owned() })?;
    Ok(match frame::read(&mut stdin())? {
        Ok(path) => Ok(SourceFile { path, content: frame::read_bytes(&mut stdin(), TEXT_MAX)?.into() }),
        Err(reason) => Err(reason),
    })
}
