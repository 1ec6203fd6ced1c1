//! Template functions, their signatures and their arguments.

use std::{borrow::Cow, collections::BTreeMap, fmt, sync::Arc};

use super::{
    Call, Error,
    text::lossy,
    value::{Map, Value},
};

/// The declared Go type of a function parameter. It determines which arguments are rejected and the error message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Type {
    /// Go's `interface {}`, which accepts any value.
    Any,
    /// Go's `reflect.Value`, used by the built-in functions.
    Reflected,
    /// Go's `bool`.
    Bool,
    /// Go's `int`.
    Int,
    /// Go's `uint32`, which accepts only literals.
    Uint32,
    /// Go's `float64`.
    Float,
    /// Go's `string`.
    Text,
    /// Go's `[]interface {}`.
    List,
    /// Go's `map[string]interface {}`.
    Map,
    /// An object with the given Go type name.
    Named(&'static str),
}

impl Type {
    /// Go's `time.Duration`. An integer literal is accepted too, and arrives as an integer.
    pub const DURATION: Self = Self::Named("time.Duration");

    /// Returns whether `value` can be passed as this type to a function that is called by reflection.
    #[must_use]
    pub fn accepts(self, value: &Value) -> bool {
        match (self, value) {
            (Self::Named(name), Value::Object(object)) => object.type_name() == name,
            (Self::Any | Self::Reflected, _)
            | (Self::Bool, Value::Bool(_))
            | (Self::Int | Self::Uint32, Value::Int(..))
            | (Self::Float, Value::Float(_))
            | (Self::Text, Value::Text(_))
            | (Self::List, Value::List(_))
            | (Self::Map, Value::Map(_)) => true,
            _ => false,
        }
    }

    /// Returns the name of the Go type.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::Reflected => "reflect.Value",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint32 => "uint32",
            Self::Float => "float64",
            Self::Text => "string",
            Self::List => "[]interface {}",
            Self::Map => "map[string]interface {}",
            Self::Named(name) => name,
        }
    }
}

/// The parameter types of a template function or method.
#[derive(Clone, Copy, Debug)]
pub struct Signature {
    /// The types of the required parameters.
    pub fixed: &'static [Type],
    /// The type of the variadic parameter, if there is one.
    pub rest: Option<Type>,
}

impl Signature {
    /// Returns the type of the parameter at `index`.
    #[must_use]
    pub fn at(&self, index: usize) -> Option<Type> {
        self.fixed.get(index).copied().or(self.rest)
    }
}

/// The arguments of a template function call, already checked against its [`Signature`].
#[derive(Clone, Copy, Debug)]
pub struct Arguments<'a>(pub(super) &'a [Value]);

impl<'a> Arguments<'a> {
    /// Wraps a slice of values, for calling a template function from Rust.
    #[must_use]
    pub fn new(arguments: &'a [Value]) -> Self {
        Self(arguments)
    }

    /// Returns all arguments.
    #[must_use]
    pub fn all(self) -> &'a [Value] {
        self.0
    }

    /// Returns the arguments starting at `index`.
    #[must_use]
    pub fn from(self, index: usize) -> &'a [Value] {
        self.0.get(index..).unwrap_or_default()
    }

    #[must_use]
    pub fn at(self, index: usize) -> &'a Value {
        const MISSING: &Value = &Value::Missing;
        self.0.get(index).unwrap_or(MISSING)
    }

    #[must_use]
    pub fn text(self, index: usize) -> Cow<'a, str> {
        lossy(self.bytes(index))
    }

    /// Returns the bytes of the string argument at `index`, or an empty slice if it is not a string.
    #[must_use]
    pub fn bytes(self, index: usize) -> &'a [u8] {
        if let Value::Text(text) = self.at(index) { text.bytes() } else { &[] }
    }

    /// Returns the integer argument at `index`, or 0 if it is not an integer.
    #[must_use]
    pub fn int(self, index: usize) -> i64 {
        if let Value::Int(value, _) = self.at(index) { *value } else { 0 }
    }

    /// Returns the map argument at `index`, or `None` if it is a nil map or not a map.
    #[must_use]
    pub fn map(self, index: usize) -> Option<&'a Map> {
        if let Value::Map(map) = self.at(index) { Some(map).filter(|map| !map.is_none()) } else { None }
    }
}

/// The Rust implementation of a template function.
pub type Body = dyn Fn(&Call<'_>, Arguments<'_>) -> Result<Value, Error> + Send + Sync;

/// A function that templates can call.
#[derive(Clone)]
pub struct Function {
    pub(super) signature: Signature,
    pub(super) action: Action,
}

/// The way a template function is evaluated.
#[derive(Clone)]
pub(super) enum Action {
    /// Short-circuit evaluation, which stops at the first argument with this truth value: `false` for `and`, `true` for
    /// `or`.
    Or(bool),
    /// The built-in `call`, which needs its argument's source text for its error message.
    Call,
    Run(Arc<Body>),
}

impl Function {
    /// Creates a template function from a Rust closure.
    pub fn new(
        signature: Signature,
        body: impl Fn(&Call<'_>, Arguments<'_>) -> Result<Value, Error> + Send + Sync + 'static,
    ) -> Self {
        Self { signature, action: Action::Run(Arc::new(body)) }
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Function").field("signature", &self.signature).finish_non_exhaustive()
    }
}

/// A table of template functions by name. Templates resolve function names at parse time.
#[derive(Clone, Debug, Default)]
pub struct Functions(BTreeMap<Cow<'static, str>, Arc<Function>>);

impl Functions {
    /// Adds a function, replacing any existing one with the same name.
    pub fn insert(&mut self, name: impl Into<Cow<'static, str>>, function: Function) {
        self.0.insert(name.into(), Arc::new(function));
    }

    #[must_use]
    pub fn get(&self, name: &str) -> Option<&Function> {
        self.0.get(name).map(AsRef::as_ref)
    }

    /// Returns a shared handle to the function `name`, for storing in a parsed template.
    pub(super) fn shared(&self, name: &str) -> Option<&Arc<Function>> {
        self.0.get(name)
    }

    /// Returns the function names in sorted order.
    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.keys().map(AsRef::as_ref)
    }
}
