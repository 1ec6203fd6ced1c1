//! The Go values that Argo CD gives to notification templates and trigger conditions.
//!
//! Unlike ApplicationSet templates, notification templates find functions in their data and run them with `call`, as in
//! `(call .time.Parse .app.status.reconciledAt).Unix`.

use std::{fmt, rc::Rc};

use crate::{
    go::{
        Arguments, Call, Element, Entries, Error, Functions, Map, NESTING_MAX, Object, Signature, Text, Type, Value,
        url_query,
    },
    sprig::{self, Duration, Time},
};

/// The function that returns its argument, and so marks a value that must not be escaped.
pub const RAW: &str = "raw";

/// Returns the functions of notification templates: Go's built-in functions, Sprig's and [`RAW`].
#[must_use]
pub fn functions() -> Functions {
    let mut functions = sprig::functions();
    sprig::add(&mut functions, &[(RAW, &[Type::Any], None, |_, arguments| Ok(arguments.at(0).clone()))]);
    functions
}

/// Converts JSON as Kubernetes decodes an unstructured object, so whole numbers become `int64`.
///
/// # Errors
/// Returns [`Error::Limit`] if the JSON is nested too deeply.
pub fn unstructured(json: &serde_json::Value) -> Result<Value, Error> {
    Value::from_json_at(json, true, NESTING_MAX)
}

/// Creates a Go `map[string]string`.
pub fn string_map<'a>(entries: impl IntoIterator<Item = (&'a str, &'a str)>) -> Value {
    Value::Map(Map::new(entries.into_iter().map(|(key, value)| (key.into(), value.into())).collect(), Element::Text))
}

/// Creates a Go `map[string][]byte`.
pub fn bytes_map<'a>(entries: impl IntoIterator<Item = (&'a str, &'a [u8])>) -> Value {
    let entries = entries.into_iter().map(|(key, value)| (key.into(), Value::bytes(value)));
    Value::Map(Map::new(entries.collect(), Element::Bytes))
}

/// Escapes a URL query component like Go's `url.QueryEscape`.
#[must_use]
pub fn query_escape(text: &str) -> String {
    url_query(text.as_bytes()).into_iter().map(char::from).collect()
}

const DURATIONS: [(&str, i64); 6] = [
    ("Nanosecond", 1),
    ("Microsecond", 1_000),
    ("Millisecond", 1_000_000),
    ("Second", 1_000_000_000),
    ("Minute", 60_000_000_000),
    ("Hour", 3_600_000_000_000),
];

const LAYOUTS: [(&str, &str); 16] = [
    ("Layout", "01/02 03:04:05PM '06 -0700"),
    ("ANSIC", "Mon Jan _2 15:04:05 2006"),
    ("UnixDate", "Mon Jan _2 15:04:05 MST 2006"),
    ("RubyDate", "Mon Jan 02 15:04:05 -0700 2006"),
    ("RFC822", Time::RFC822),
    ("RFC822Z", "02 Jan 06 15:04 -0700"),
    ("RFC850", Time::RFC850),
    ("RFC1123", Time::RFC1123),
    ("RFC1123Z", "Mon, 02 Jan 2006 15:04:05 -0700"),
    ("RFC3339", Time::RFC3339),
    ("RFC3339Nano", "2006-01-02T15:04:05.999999999Z07:00"),
    ("Kitchen", "3:04PM"),
    ("Stamp", "Jan _2 15:04:05"),
    ("StampMilli", "Jan _2 15:04:05.000"),
    ("StampMicro", "Jan _2 15:04:05.000000"),
    ("StampNano", "Jan _2 15:04:05.000000000"),
];

/// Returns the variable `time`, with `Now`, `Parse`, and Go's durations and layouts. `Now` reads the session's time.
#[must_use]
pub fn time_namespace() -> Value {
    let functions = [
        ("Now", Callable::new(&[], |call, _| Ok(Time::now(call)?.into())).into()),
        ("Parse", function(&[Type::Text], |arguments| Ok(Time::parse_rfc3339(&arguments.text(0))?.into()))),
    ];
    let durations = DURATIONS.map(|(name, nanoseconds)| (name, Duration(nanoseconds).into()));
    let layouts = LAYOUTS.map(|(name, layout)| (name, layout.into()));
    namespace(functions.into_iter().chain(durations).chain(layouts))
}

/// Returns the variable `strings`, with `ReplaceAll`, `ToLower` and `ToUpper`.
#[must_use]
pub fn strings_namespace() -> Value {
    let replace_all = Callable::new(&[Type::Text; 3], |call, arguments| {
        Ok(sprig::replace(call, &arguments.text(0), &arguments.text(1), &arguments.text(2))?.into())
    });
    namespace([
        ("ReplaceAll", replace_all.into()),
        ("ToLower", function(&[Type::Text], |arguments| Ok(sprig::lowered(&arguments.text(0)).into()))),
        ("ToUpper", function(&[Type::Text], |arguments| Ok(sprig::uppered(&arguments.text(0)).into()))),
    ])
}

fn namespace(members: impl IntoIterator<Item = (&'static str, Value)>) -> Value {
    Value::map(members.into_iter().map(|(name, value)| (name.into(), value)).collect())
}

/// Creates a function value. The arguments are checked against `parameters` before `body` runs.
pub fn function(parameters: &'static [Type], body: impl Fn(Arguments<'_>) -> Result<Value, Error> + 'static) -> Value {
    Callable::new(parameters, move |_, arguments| body(arguments)).into()
}

type CallableBody = dyn Fn(&Call<'_>, Arguments<'_>) -> Result<Value, Error>;

/// A Go function value, or a method of a [`Record`].
struct Callable {
    signature: Signature,
    body: Box<CallableBody>,
}

impl Callable {
    fn new(fixed: &'static [Type], body: impl Fn(&Call<'_>, Arguments<'_>) -> Result<Value, Error> + 'static) -> Self {
        Self { signature: Signature { fixed, rest: None }, body: Box::new(body) }
    }
}

impl fmt::Debug for Callable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Callable").field("signature", &self.signature).finish_non_exhaustive()
    }
}

impl From<Callable> for Value {
    fn from(callable: Callable) -> Self {
        Self::Object(Rc::new(callable))
    }
}

impl Object for Callable {
    fn type_name(&self) -> &'static str {
        "func"
    }

    fn plain(&self) -> Value {
        Value::map(Entries::default())
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn function(&self) -> Option<Signature> {
        Some(self.signature)
    }

    fn method(&self, _: &str) -> Option<Signature> {
        None
    }

    fn call(&self, _: &str, call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        (self.body)(call, arguments)
    }
}

/// A Go struct with fields and methods, such as the result of `repo.GetCommitMetadata`.
#[derive(Debug)]
pub struct Record {
    type_name: &'static str,
    fields: Map,
    methods: Vec<(&'static str, Callable)>,
}

impl Record {
    /// Creates a struct without fields or methods. `type_name` appears in error messages.
    #[must_use]
    pub fn new(type_name: &'static str) -> Self {
        Self { type_name, fields: Map::new(Entries::default(), Element::Any), methods: Vec::new() }
    }

    /// Adds a field.
    #[must_use]
    pub fn field(self, name: &str, value: impl Into<Value>) -> Self {
        self.fields.insert(Text::from(name), value.into());
        self
    }

    /// Adds a method. The arguments are checked against `parameters` before `body` runs.
    #[must_use]
    pub fn method(
        mut self,
        name: &'static str,
        parameters: &'static [Type],
        body: impl Fn(Arguments<'_>) -> Result<Value, Error> + 'static,
    ) -> Self {
        self.methods.push((name, Callable::new(parameters, move |_, arguments| body(arguments))));
        self
    }

    fn find(&self, wanted: &str) -> Option<&Callable> {
        self.methods.iter().find(|(name, _)| *name == wanted).map(|(_, method)| method)
    }
}

impl From<Record> for Value {
    fn from(record: Record) -> Self {
        Self::Object(Rc::new(record))
    }
}

impl Object for Record {
    fn type_name(&self) -> &'static str {
        self.type_name
    }

    fn plain(&self) -> Value {
        Value::Map(self.fields.clone())
    }

    fn is_struct(&self) -> bool {
        true
    }

    fn method(&self, name: &str) -> Option<Signature> {
        self.find(name).map(|method| method.signature)
    }

    fn call(&self, name: &str, call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        let method = self.find(name).ok_or_else(|| format!("{} has no method {name}", self.type_name))?;
        (method.body)(call, arguments)
    }
}
