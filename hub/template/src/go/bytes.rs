//! Go's `[]byte`, which prints as a list of numbers unless it is formatted as a string.

use std::{fmt, rc::Rc};

use super::{Arguments, Call, Element, Error, GoSlice, Object, Signature, Value, Width};

struct Bytes(Box<[u8]>);

impl Value {
    /// Creates a Go `[]byte`.
    #[must_use]
    pub fn bytes(bytes: &[u8]) -> Self {
        Self::Object(Rc::new(Bytes(bytes.into())))
    }
}

impl fmt::Debug for Bytes {
    /// Omits the content, which is usually a secret.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Bytes({})", self.0.len())
    }
}

impl Object for Bytes {
    fn type_name(&self) -> &'static str {
        Element::Bytes.name()
    }

    fn plain(&self) -> Value {
        let items = self.0.iter().map(|byte| Value::Int((*byte).into(), Width::Uint8));
        Value::List(GoSlice::new(items.collect(), Element::Int))
    }

    fn bytes(&self) -> Option<&[u8]> {
        Some(&self.0)
    }

    fn method(&self, _: &str) -> Option<Signature> {
        None
    }

    fn call(&self, name: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        Err(format!("{} has no method {name}", self.type_name()).into())
    }
}
