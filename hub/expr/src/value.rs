//! The values of an evaluation, which borrow from the environment's JSON and from the expression where they can.

use std::{any::Any, borrow::Borrow, cmp::Ordering, collections::BTreeMap, ops::Deref, rc::Rc};

use serde_json::Value as Json;
use windlass_template::{
    go::{self, Element, Object},
    sprig::{Duration, Time},
};

use crate::{DEPTH_MAX, budget::Budget, error::Fault};

/// The value of a variable of the environment.
#[derive(Clone, Debug)]
pub(crate) enum Input<'a> {
    Json(&'a Json),
    Go(go::Value),
}

/// A value. Cloning never copies a string, list or map.
#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    Nil,
    Bool(bool),
    Int(i64),
    Float(f64),
    String(Str<'a>),
    List(List<'a>),
    Map(Map<'a>),
    /// A `time.Duration`, in nanoseconds.
    Duration(i64),
    Time(Rc<Time>),
    /// Any other Go value, such as a function or a struct.
    Object(Rc<dyn Object>),
}

#[derive(Clone, Debug)]
pub(crate) enum Str<'a> {
    Borrowed(&'a str),
    Built(Rc<str>),
}

#[derive(Clone, Debug)]
pub(crate) enum List<'a> {
    Json(&'a [Json]),
    Built(Rc<Built<Vec<Value<'a>>>>),
}

#[derive(Clone, Debug)]
pub(crate) enum Map<'a> {
    Json(&'a serde_json::Map<String, Json>),
    Built(Rc<Built<BTreeMap<Str<'a>, Value<'a>>>>),
    Go(go::Map),
}

/// The content of a list or map that the expression built.
#[derive(Debug)]
pub(crate) struct Built<T> {
    content: T,
    /// The number of nested built containers. Dropping the value recurses that deep.
    depth: usize,
}

impl Deref for Str<'_> {
    type Target = str;

    fn deref(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Built(text) => text,
        }
    }
}

impl Borrow<str> for Str<'_> {
    fn borrow(&self) -> &str {
        self
    }
}

impl PartialEq for Str<'_> {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl Eq for Str<'_> {}

impl PartialOrd for Str<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for Str<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        (**self).cmp(&**other)
    }
}

impl<'a> List<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(items) => items.len(),
            Self::Built(built) => built.content.len(),
        }
    }

    pub(crate) fn get(&self, index: usize) -> Option<Value<'a>> {
        match self {
            Self::Json(items) => items.get(index).map(Value::from_json),
            Self::Built(built) => built.content.get(index).cloned(),
        }
    }

    pub(crate) fn iter(&self) -> impl DoubleEndedIterator<Item = Value<'a>> + ExactSizeIterator {
        (0..self.len()).map(|index| self.get(index).unwrap_or(Value::Nil))
    }
}

impl<'a> Map<'a> {
    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(entries) => entries.len(),
            Self::Built(built) => built.content.len(),
            Self::Go(map) => map.entries().len(),
        }
    }

    pub(crate) fn get(&self, key: &str, budget: &Budget) -> Result<Option<Value<'a>>, Fault> {
        budget.charge_reading(key.len())?;
        match self {
            Self::Json(entries) => Ok(entries.get(key).map(Value::from_json)),
            Self::Built(built) => Ok(built.content.get(key).cloned()),
            Self::Go(map) => map.get(key.as_bytes()).map(|value| Value::from_go(&value, budget)).transpose(),
        }
    }

    /// Returns the result of reading a missing key, which is the zero value of the map's element type.
    pub(crate) fn zero(&self) -> Value<'a> {
        match self {
            Self::Go(map) if map.element() == Element::Text => Value::String(Str::Borrowed("")),
            _ => Value::Nil,
        }
    }

    /// Returns the entries in key order.
    pub(crate) fn entries(&self, budget: &Budget) -> Result<Vec<(Str<'a>, Value<'a>)>, Fault> {
        budget.charge_steps(self.len())?;
        let mut entries: Vec<(Str<'a>, Value<'a>)> = match self {
            Self::Json(entries) => {
                entries.iter().map(|(key, value)| (Str::Borrowed(key.as_str()), Value::from_json(value))).collect()
            }
            Self::Built(built) => {
                return Ok(built.content.iter().map(|(key, value)| (key.clone(), value.clone())).collect());
            }
            Self::Go(map) => {
                let entries = map.entries();
                let converted = entries
                    .iter()
                    .map(|(key, value)| Ok((Str::Built(key.to_str().into()), Value::from_go(value, budget)?)));
                converted.collect::<Result<_, Fault>>()?
            }
        };
        entries.sort_by(|(first, _), (second, _)| first.cmp(second));
        Ok(entries)
    }
}

/// Returns the depth of a container of `values`, unless it exceeds the limit.
fn depth_around<'v, 'a: 'v>(values: impl Iterator<Item = &'v Value<'a>>) -> Result<usize, Fault> {
    let depths = values.map(|value| match value {
        Value::List(List::Built(built)) => built.depth,
        Value::Map(Map::Built(built)) => built.depth,
        _ => 0,
    });
    let depth = depths.max().unwrap_or_default() + 1;
    if depth > DEPTH_MAX { Err(Fault::limit(DEPTH_MAX, "levels of nested values")) } else { Ok(depth) }
}

impl<'a> Value<'a> {
    /// Creates an integer from a length or an index.
    pub(crate) fn count(count: usize) -> Self {
        Self::Int(i64::try_from(count).unwrap_or(i64::MAX))
    }

    /// Creates a string with a copy of `text`.
    pub(crate) fn string(text: &str, budget: &Budget) -> Result<Self, Fault> {
        budget.charge_memory(text.len())?;
        Ok(Self::String(Str::Built(text.into())))
    }

    /// Creates a list. Each element is charged before the next one is computed, so `items` can be of any length.
    pub(crate) fn try_list(
        items: impl IntoIterator<Item = Result<Self, Fault>>,
        budget: &Budget,
    ) -> Result<Self, Fault> {
        let mut content = Vec::new();
        budget.charge_elements(1)?;
        for item in items {
            budget.charge_elements(1)?;
            content.push(item?);
        }
        Ok(Self::List(List::Built(Rc::new(Built { depth: depth_around(content.iter())?, content }))))
    }

    pub(crate) fn list(items: impl IntoIterator<Item = Self>, budget: &Budget) -> Result<Self, Fault> {
        Self::try_list(items.into_iter().map(Ok), budget)
    }

    pub(crate) fn map(content: BTreeMap<Str<'a>, Self>, budget: &Budget) -> Result<Self, Fault> {
        // The smallest B-tree node has room for eleven entries.
        budget.charge_elements(content.len().max(11).saturating_mul(2))?;
        budget.charge_reading(content.keys().map(|key| key.len()).sum())?;
        Ok(Self::Map(Map::Built(Rc::new(Built { depth: depth_around(content.values())?, content }))))
    }

    pub(crate) fn from_json(json: &'a Json) -> Self {
        match json {
            Json::Null => Self::Nil,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => {
                number.as_i64().map_or_else(|| Self::Float(number.as_f64().unwrap_or_default()), Self::Int)
            }
            Json::String(text) => Self::String(Str::Borrowed(text)),
            Json::Array(items) => Self::List(List::Json(items)),
            Json::Object(entries) => Self::Map(Map::Json(entries)),
        }
    }

    pub(crate) fn from_go(value: &go::Value, budget: &Budget) -> Result<Self, Fault> {
        Ok(match value {
            go::Value::Missing | go::Value::Nil => Self::Nil,
            go::Value::Bool(value) => Self::Bool(*value),
            go::Value::Int(number, _) => Self::Int(*number),
            go::Value::Float(number) => Self::Float(*number),
            go::Value::Text(text) => Self::string(&text.to_str(), budget)?,
            go::Value::List(list) => {
                Self::try_list(list.items().iter().map(|item| Self::from_go(item, budget)), budget)?
            }
            go::Value::Map(map) => Self::Map(Map::Go(map.clone())),
            go::Value::Object(object) => {
                let concrete: &dyn Any = &**object;
                match (concrete.downcast_ref::<Duration>(), concrete.downcast_ref::<Time>()) {
                    (Some(duration), _) => Self::Duration(duration.0),
                    (_, Some(time)) => Self::Time(Rc::new(time.clone())),
                    _ if object.bytes().is_some() => Self::from_go(&object.plain(), budget)?,
                    _ => Self::Object(Rc::clone(object)),
                }
            }
        })
    }

    /// Copies the value into a Go value, for printing it or passing it to a function.
    pub(crate) fn to_go(&self, budget: &Budget) -> Result<go::Value, Fault> {
        budget.charge_elements(1)?;
        Ok(match self {
            Self::Nil => go::Value::Nil,
            Self::Bool(value) => (*value).into(),
            Self::Int(number) => go::Value::Int(*number, go::Width::Int),
            Self::Float(number) => (*number).into(),
            Self::String(text) => {
                budget.charge_memory(text.len())?;
                (&**text).into()
            }
            Self::List(list) => go::Value::list(list.iter().map(|item| item.to_go(budget)).collect::<Result<_, _>>()?),
            Self::Map(map) => {
                let entries = map.entries(budget)?.into_iter().map(|(key, value)| {
                    budget.charge_memory(key.len())?;
                    Ok((go::Text::from(&*key), value.to_go(budget)?))
                });
                go::Value::map(entries.collect::<Result<_, Fault>>()?)
            }
            Self::Duration(nanoseconds) => Duration(*nanoseconds).into(),
            Self::Time(time) => Time::clone(time).into(),
            Self::Object(object) => go::Value::Object(Rc::clone(object)),
        })
    }

    /// Formats the value like Go's `%v`.
    pub(crate) fn print(&self, budget: &Budget) -> Result<String, Fault> {
        let bytes = budget.call().print(&[self.to_go(budget)?])?;
        Ok(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Returns the name of the Go type, for error messages.
    pub(crate) fn type_name(&self) -> &'static str {
        match self {
            Self::Nil => "<nil>",
            Self::Bool(_) => "bool",
            Self::Int(_) => "int",
            Self::Float(_) => "float64",
            Self::String(_) => "string",
            Self::List(_) => "[]interface {}",
            Self::Map(_) => "map[string]interface {}",
            Self::Duration(_) => "time.Duration",
            Self::Time(_) => "time.Time",
            Self::Object(object) => object.type_name(),
        }
    }

    /// Returns the error for a value that is not of the type `wanted`.
    pub(crate) fn mismatch(&self, wanted: &str) -> Fault {
        format!("expected {wanted}, but the value is {}", self.type_name()).into()
    }

    pub(crate) fn as_bool(&self) -> Result<bool, Fault> {
        if let Self::Bool(value) = self { Ok(*value) } else { Err(self.mismatch("a boolean")) }
    }

    pub(crate) fn as_string(&self) -> Result<&Str<'a>, Fault> {
        if let Self::String(text) = self { Ok(text) } else { Err(self.mismatch("a string")) }
    }

    pub(crate) fn as_list(&self) -> Result<&List<'a>, Fault> {
        if let Self::List(list) = self { Ok(list) } else { Err(self.mismatch("a list")) }
    }

    pub(crate) fn as_map(&self) -> Result<&Map<'a>, Fault> {
        if let Self::Map(map) = self { Ok(map) } else { Err(self.mismatch("a map")) }
    }

    /// Returns a number as a float.
    pub(crate) fn as_float(&self) -> Result<f64, Fault> {
        match self {
            Self::Int(number) => Ok(*number as f64),
            Self::Float(number) => Ok(*number),
            _ => Err(self.mismatch("a number")),
        }
    }

    /// Returns a number as an integer, without its fraction.
    pub(crate) fn as_int(&self) -> Result<i64, Fault> {
        match self {
            Self::Int(number) => Ok(*number),
            #[expect(clippy::cast_possible_truncation, reason = "Go truncates too, and Rust saturates")]
            Self::Float(number) => Ok(*number as i64),
            _ => Err(self.mismatch("a number")),
        }
    }

    pub(crate) fn is_number(&self) -> bool {
        matches!(self, Self::Int(_) | Self::Float(_))
    }
}
