//! Tests that the child process is reused, stops scripts that exceed their limits, and is restarted afterwards. The
//! test binary is also the child process.

use std::{
    io::Write as _,
    process::ExitCode,
    sync::{Arc, atomic::AtomicBool, mpsc},
    time::Instant,
};

use serde_json::json;
use windlass_engine::Extension as _;
use windlass_interpreter::{
    Interpreter, InterpreterError, JqScheduler, Jsonnet, ScheduledScripts, Scripts, serve_if_child,
    serve_jsonnet_if_child,
};
use windlass_model::jsonnet::{Evaluator as _, File, Imports, JsonnetInputs};

fn main() -> ExitCode {
    if let Some(code) = serve_if_child().or_else(serve_jsonnet_if_child) {
        return code;
    }
    // nextest lists the tests of a binary before it runs them. This binary is one test.
    let has_flag = |flag: &str| std::env::args().any(|argument| argument == flag);
    if has_flag("--list") {
        let listing = if has_flag("--ignored") { "" } else { "child_process_limits: test\n" };
        return std::io::stdout().write_all(listing.as_bytes()).map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    answers_survive_what_does_not_end();
    a_slow_expression_delays_only_its_project();
    jsonnet_ends_at_its_bounds();
    ExitCode::SUCCESS
}

fn answers_survive_what_does_not_end() {
    let interpreter = Interpreter::default();
    let object = json!({"metadata": {"name": "a".repeat(40)}, "items": [1, 2]});
    let fine = "return {status = \"Healthy\", message = obj.metadata.name}";
    let healthy = json!({"status": "Healthy", "message": "a".repeat(40)});
    assert_eq!(interpreter.health(fine, &object), Ok(healthy.clone()));
    // A Lua hook that counts instructions could not stop this pattern match, which is a single instruction.
    let patterns = "return {status = string.find(obj.metadata.name, string.rep(\"a-\", 40) .. \"b\") and \"Healthy\" or \"Degraded\"}";
    for (endless, in_jq) in [
        ("while true do end", false),
        (patterns, false),
        ("select(last(range(1e12)) == 1)", true),
        ("select([range(1e12)] == [])", true),
    ] {
        let ask = || {
            if in_jq {
                interpreter.paths(endless, &object).map(drop)
            } else {
                interpreter.health(endless, &object).map(drop)
            }
        };
        let error = ask().expect_err(endless);
        assert!(matches!(&error, InterpreterError::Stopped(_)), "{endless}: {error:?}");
        let begun = Instant::now();
        assert_eq!(ask(), Err(error), "a stopped script is not run again immediately");
        assert!(begun.elapsed() < windlass_interpreter::LIMIT, "{endless}: the second call returns the cached error");
        assert_eq!(interpreter.health(fine, &object), Ok(healthy.clone()), "after {endless}");
    }
    assert_eq!(interpreter.paths(".items[]", &object), Ok(vec!["/items/0".to_owned(), "/items/1".to_owned()]));
    assert_eq!(interpreter.paths(".items.a", &object), Ok(Vec::new()), "an error on this object selects nothing");
}

fn a_slow_expression_delays_only_its_project() {
    let (wake, woken) = mpsc::channel();
    let scheduler = JqScheduler::new(move || {
        let _ = wake.send(());
    });
    let [slow, fast] = [(); 2].map(|()| scheduler.scripts(Scripts::default()));
    let poll = |scripts: &ScheduledScripts, project: &str, expression: &str| {
        scheduler.begin_round();
        scripts.begin_turn(project);
        let paths = scripts.paths(expression, &json!({"a": 1}));
        (!scripts.has_postponed()).then_some(paths)
    };
    let finish = |scripts: &ScheduledScripts, project: &str, expression: &str| loop {
        match poll(scripts, project, expression) {
            Some(paths) => break paths,
            None => assert_eq!(woken.recv(), Ok(())),
        }
    };
    let endless = "select(last(range(1e12)) == 1)";
    assert_eq!(poll(&slow, "shop", endless), None);
    assert_eq!(finish(&fast, "bank", ".a"), Ok(vec!["/a".to_owned()]));
    assert_eq!(poll(&slow, "shop", endless), None, "the other project did not wait for this expression");
    assert!(finish(&slow, "shop", endless).is_err());
}

/// An import resolver without any files. The field specifies whether the rendering is cancelled.
struct Nothing(bool);

impl Imports for Nothing {
    fn import(&mut self, _: &str, _: &str) -> Result<File, String> {
        Err("no files".to_owned())
    }

    fn given_up(&self) -> Option<Arc<AtomicBool>> {
        Some(Arc::new(self.0.into()))
    }
}

fn jsonnet_ends_at_its_bounds() {
    let evaluate = |bounds: Jsonnet, code: &str, is_given_up| {
        let file = File { path: "a.jsonnet".to_owned(), content: code.as_bytes().into() };
        bounds.evaluate(&file, &JsonnetInputs::default(), &mut Nothing(is_given_up))
    };
    let endless = "local f(n) = if n == 0 then 1 else f(n - 1) + f(n - 1); f(99)";
    let growing = "local f(text, n) = if n == 0 then text else f(text + text, n - 1); f('a', 40)";
    let (brief, small) =
        (Jsonnet { processor_seconds: 1, ..Jsonnet::BOUNDED }, Jsonnet { memory_bytes: 128 << 20, ..Jsonnet::BOUNDED });
    for (bounds, code, is_given_up, said) in [
        (brief, endless, false, "within 1 s"),
        (small, growing, false, "more than 128 MiB"),
        (Jsonnet::BOUNDED, endless, true, "SIGKILL"),
    ] {
        let failure = evaluate(bounds, code, is_given_up).expect_err(said);
        assert!(failure.message.contains(said), "{said}: {failure}");
        assert_eq!(failure.is_interrupted, code == endless, "only the memory limit is the same on every attempt");
    }
    assert_eq!(evaluate(small, "{a: 6 / 2}", false), Ok(json!({"a": 3})));
}
