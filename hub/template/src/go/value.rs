//! The Go values that templates operate on.
//!
//! Maps are shared and mutable, because Sprig's `set` and `merge` modify them in place and charts rely on that. Values
//! live for one rendering and never cross threads.

use std::{
    any::Any,
    borrow::Cow,
    cell::{Cell, Ref, RefCell},
    fmt,
    rc::Rc,
};

use super::{
    Call, Error,
    entries::Entries,
    function::{Arguments, Signature},
    text::Text,
};

/// A Go value.
#[derive(Clone, Debug, Default)]
pub enum Value {
    /// An absent value, such as the result of a missing map key. It prints as `<no value>`.
    #[default]
    Missing,
    /// Go's `nil`, or JSON's `null`.
    Nil,
    Bool(bool),
    /// An integer and its Go type.
    Int(i64, Width),
    /// A `float64`, which is the type of every number decoded from JSON.
    Float(f64),
    Text(Text),
    List(GoSlice),
    /// A map with string keys.
    Map(Map),
    /// A value that has its own fields or methods.
    Object(Rc<dyn Object>),
}

/// The Go type of an integer value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Width {
    /// `int`, the type of literals, lengths and indexes.
    Int,
    /// `int64`, the result type of Sprig's arithmetic functions.
    Int64,
    /// `uint8`, the type of a byte indexed from a string.
    Uint8,
}

/// The declared Go element type of a slice or map.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Element {
    /// Go's `interface {}`.
    Any,
    /// Go's `string`.
    Text,
    /// Go's `int`.
    Int,
    /// Go's `[]interface {}`.
    List,
    /// Go's `[]byte`.
    Bytes,
}

impl Element {
    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Any => "interface {}",
            Self::Text => "string",
            Self::Int => "int",
            Self::List => "[]interface {}",
            Self::Bytes => "[]uint8",
        }
    }
}

/// A template value with methods, such as a chart's `.Files` or a `time.Time`.
pub trait Object: fmt::Debug + Any {
    /// Returns the Go type name.
    fn type_name(&self) -> &'static str;

    /// Returns the underlying value without methods, which `range`, `index`, `len`, field access and printing use. A
    /// struct is returned as a map of its fields.
    fn plain(&self) -> Value;

    /// Returns whether [`Self::plain`] represents a struct. Structs are never empty, and a missing field is an error
    /// that names the type.
    fn is_struct(&self) -> bool {
        false
    }

    /// Returns the result of the Go type's `String` method, if it has one.
    fn text(&self) -> Option<String> {
        None
    }

    /// Returns the string that represents the value in JSON, if the Go type has custom marshaling.
    fn json(&self) -> Option<String> {
        None
    }

    /// Returns the number, if the Go type is a named integer type.
    fn integer(&self) -> Option<i64> {
        None
    }

    /// Returns the content, if the Go type is `[]byte`.
    fn bytes(&self) -> Option<&[u8]> {
        None
    }

    /// Returns the signature, if the value is a function. [`Self::call`] then runs it, with an empty name.
    fn function(&self) -> Option<Signature> {
        None
    }

    /// Returns the signature of the method `name`, or `None` if there is no such method.
    fn method(&self, name: &str) -> Option<Signature>;

    /// Calls the method `name`. The arguments have been checked against the signature from [`Self::method`].
    ///
    /// # Errors
    /// Returns the method's own error.
    fn call(&self, name: &str, call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error>;
}

/// An immutable Go slice.
#[derive(Clone)]
pub struct GoSlice {
    items: Rc<[Value]>,
    element: Element,
    depth: u32,
    /// Whether this is a nil slice, which is empty but encodes as `null` in JSON.
    none: bool,
}

impl GoSlice {
    /// Creates a slice with the given declared element type.
    #[must_use]
    pub fn new(items: Vec<Value>, element: Element) -> Self {
        let depth = items.iter().map(Value::depth).max().unwrap_or_default().saturating_add(1);
        Self { items: items.into(), element, depth, none: false }
    }

    /// Creates a nil slice.
    #[must_use]
    pub fn none(element: Element) -> Self {
        Self { none: true, ..Self::new(Vec::new(), element) }
    }

    /// Returns whether this is a nil slice.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.none
    }

    #[must_use]
    pub fn items(&self) -> &[Value] {
        &self.items
    }

    /// Returns the declared element type.
    #[must_use]
    pub fn element(&self) -> Element {
        self.element
    }
}

impl fmt::Debug for GoSlice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "List({} of {})", self.items.len(), self.element.name())
    }
}

/// A reference to a Go map. Clones share the same entries.
#[derive(Clone)]
pub struct Map {
    shared: Rc<MapStorage>,
    /// The named Go type through which this reference views the map, if any.
    named: Option<&'static NamedMap>,
}

/// A named Go type whose underlying type is a map.
#[derive(Debug)]
pub struct NamedMap {
    pub name: &'static str,
    /// The names of the type's methods, which hide the entries with those keys.
    pub methods: &'static [&'static str],
    /// Returns the object that implements the methods for a map.
    pub receiver: fn(Map) -> Rc<dyn Object>,
}

struct MapStorage {
    entries: RefCell<Entries>,
    element: Element,
    depth: Cell<u32>,
    /// Whether this is a nil map, which does not allow insertions.
    none: bool,
}

impl Map {
    /// Creates a map with the given declared value type.
    #[must_use]
    pub fn new(entries: Entries, element: Element) -> Self {
        let depth = entries.values().map(Value::depth).max().unwrap_or_default().saturating_add(1);
        let (entries, depth) = (RefCell::new(entries), Cell::new(depth));
        Self { shared: Rc::new(MapStorage { entries, element, depth, none: false }), named: None }
    }

    /// Creates a nil map.
    #[must_use]
    pub fn none(element: Element) -> Self {
        let (entries, depth) = (RefCell::default(), Cell::new(1));
        Self { shared: Rc::new(MapStorage { entries, element, depth, none: true }), named: None }
    }

    /// Returns a reference to the same map that has the Go type `named`, or else the underlying type.
    #[must_use]
    pub fn with_type(self, named: Option<&'static NamedMap>) -> Self {
        Self { named, ..self }
    }

    /// Returns the map's named type, if that has methods.
    pub(crate) fn type_with_methods(&self) -> Option<&'static NamedMap> {
        self.named.filter(|named| !named.methods.is_empty())
    }

    /// Returns whether this is a nil map.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.shared.none
    }

    #[must_use]
    pub fn get(&self, key: &[u8]) -> Option<Value> {
        self.entries().get(key).cloned()
    }

    /// Borrows the entries in key order. Release the borrow before executing a template or modifying the map.
    #[must_use]
    pub fn entries(&self) -> Ref<'_, Entries> {
        self.shared.entries.borrow()
    }

    /// Returns the declared value type.
    #[must_use]
    pub fn element(&self) -> Element {
        self.shared.element
    }

    /// Sets a key, which all references to the map see. During template execution, use [`super::Session::insert`],
    /// which tracks possible reference cycles.
    pub fn insert(&self, key: Text, value: Value) {
        self.shared.depth.set(self.shared.depth.get().max(value.depth().saturating_add(1)));
        // Drop the replaced value after releasing the borrow, because dropping it may access this map.
        let _replaced = self.shared.entries.borrow_mut().insert(key, value);
    }

    /// Removes a key, which all references to the map see.
    pub fn remove(&self, key: &[u8]) {
        let _removed = self.shared.entries.borrow_mut().remove(key);
    }

    /// Returns whether both references point to the same map.
    pub(crate) fn is(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.shared, &other.shared)
    }
}

impl fmt::Debug for Map {
    /// Omits the values, because a map can contain itself.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Map({} of {})", self.entries().len(), self.shared.element.name())
    }
}

impl Value {
    /// Creates a Go `int`.
    #[must_use]
    pub fn int(value: usize) -> Self {
        Self::Int(i64::try_from(value).unwrap_or(i64::MAX), Width::Int)
    }

    /// Creates a Go `[]string`.
    #[must_use]
    pub fn texts(texts: impl IntoIterator<Item = impl Into<Text>>) -> Self {
        let items = texts.into_iter().map(|text| Self::Text(text.into())).collect();
        Self::List(GoSlice::new(items, Element::Text))
    }

    /// Creates a Go `[]interface {}`.
    #[must_use]
    pub fn list(items: Vec<Self>) -> Self {
        Self::List(GoSlice::new(items, Element::Any))
    }

    /// Creates a Go `map[string]interface {}`.
    #[must_use]
    pub fn map(entries: Entries) -> Self {
        Self::Map(Map::new(entries, Element::Any))
    }

    /// Returns the cached nesting depth of a container. It does not reflect later changes to nested maps.
    pub(super) fn depth(&self) -> u32 {
        match self {
            Self::List(list) => list.depth,
            Self::Map(map) => map.shared.depth.get(),
            _ => 0,
        }
    }

    /// Returns the Go type name. For `nil`, this is `interface {}`.
    #[must_use]
    pub fn type_name(&self) -> Cow<'static, str> {
        Cow::Borrowed(match self {
            Self::Missing => "<nil>",
            Self::Nil => "interface {}",
            Self::Bool(_) => "bool",
            Self::Int(_, Width::Int) => "int",
            Self::Int(_, Width::Int64) => "int64",
            Self::Int(_, Width::Uint8) => "uint8",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::List(list) => return format!("[]{}", list.element.name()).into(),
            Self::Map(Map { named: Some(named), .. }) => named.name,
            Self::Map(map) => return format!("map[string]{}", map.element().name()).into(),
            Self::Object(object) => object.type_name(),
        })
    }

    /// Returns the name of the value's Go `reflect.Kind`, such as `slice` or `map`.
    #[must_use]
    pub fn kind_name(&self) -> &'static str {
        match self {
            Self::Missing | Self::Nil => "invalid",
            Self::Bool(_) => "bool",
            Self::Int(_, Width::Int) => "int",
            Self::Int(_, Width::Int64) => "int64",
            Self::Int(_, Width::Uint8) => "uint8",
            Self::Float(_) => "float64",
            Self::Text(_) => "string",
            Self::List(_) => "slice",
            Self::Map(_) => "map",
            Self::Object(object) if object.function().is_some() => "func",
            Self::Object(object) if object.type_name().starts_with('*') => "ptr",
            Self::Object(object) if object.is_struct() => "struct",
            Self::Object(object) => object.plain().kind_name(),
        }
    }

    /// Returns the underlying value of a non-struct object. Any other value is returned unchanged.
    #[must_use]
    pub fn plain(&self) -> Self {
        match self {
            Self::Object(object) if !object.is_struct() => object.plain(),
            other => other.clone(),
        }
    }

    /// Returns whether the value is true in a template's `if`.
    #[must_use]
    pub fn is_true(&self) -> bool {
        match self {
            Self::Missing | Self::Nil => false,
            Self::Bool(value) => *value,
            Self::Int(value, _) => *value != 0,
            Self::Float(value) => *value != 0.0,
            Self::Text(text) => !text.bytes().is_empty(),
            Self::List(list) => !list.items.is_empty(),
            Self::Map(map) => !map.entries().is_empty(),
            Self::Object(object) => object.is_struct() || object.plain().is_true(),
        }
    }

    /// Returns whether the value is absent or `nil`.
    #[must_use]
    pub fn is_nil(&self) -> bool {
        matches!(self, Self::Missing | Self::Nil)
    }

    /// Converts JSON to a template value as Go decodes it, so every number becomes a `float64`.
    ///
    /// # Errors
    /// Returns [`Error::Limit`] if the JSON is nested too deeply.
    pub fn from_json(json: &serde_json::Value) -> Result<Self, Error> {
        Self::from_json_at(json, false, NESTING_MAX)
    }

    /// Converts JSON nested at most `levels` deep. With `keeps_integers`, whole numbers become `int64`.
    pub(crate) fn from_json_at(json: &serde_json::Value, keeps_integers: bool, levels: usize) -> Result<Self, Error> {
        let Some(below) = levels.checked_sub(1) else { return Err(too_deep()) };
        let nested = |json| Self::from_json_at(json, keeps_integers, below);
        Ok(match json {
            serde_json::Value::Null => Self::Nil,
            serde_json::Value::Bool(value) => Self::Bool(*value),
            serde_json::Value::Number(number) => match number.as_i64().filter(|_| keeps_integers) {
                Some(whole) => whole.into(),
                None => Self::Float(number.as_f64().unwrap_or_default()),
            },
            serde_json::Value::String(text) => Self::Text(text.as_str().into()),
            serde_json::Value::Array(items) => Self::list(items.iter().map(nested).collect::<Result<_, _>>()?),
            serde_json::Value::Object(entries) => {
                let entries = entries.iter().map(|(key, value)| Ok((key.as_str().into(), nested(value)?)));
                Self::map(entries.collect::<Result<_, Error>>()?)
            }
        })
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<&str> for Value {
    fn from(text: &str) -> Self {
        Self::Text(text.into())
    }
}

impl From<f64> for Value {
    fn from(value: f64) -> Self {
        Self::Float(value)
    }
}

/// Creates a Go `int64`.
impl From<i64> for Value {
    fn from(value: i64) -> Self {
        Self::Int(value, Width::Int64)
    }
}

impl From<Vec<u8>> for Value {
    fn from(bytes: Vec<u8>) -> Self {
        Self::Text(bytes.into())
    }
}

impl From<&[u8]> for Value {
    fn from(bytes: &[u8]) -> Self {
        Self::Text(bytes.into())
    }
}

impl From<String> for Value {
    fn from(text: String) -> Self {
        Self::Text(text.into())
    }
}

/// The maximum nesting depth of lists and maps. It bounds recursion when a value is traversed or dropped.
pub(crate) const NESTING_MAX: usize = 256;

/// Returns the error for a value nested deeper than [`NESTING_MAX`].
pub(crate) fn too_deep() -> Error {
    Error::Limit { name: "levels of nested values", limit: NESTING_MAX }
}
