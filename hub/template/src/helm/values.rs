//! Helm's type `common.Values`, which `.Values`, `.Template` and the root object of a template have. Nested maps do not.

use std::rc::Rc;

use windlass_formats::yaml;

use crate::{
    go::{Arguments, Call, Entries, Error, Map, NamedMap, Object, Signature, Type, Value, quoted},
    sprig::to_json,
};

pub static TYPE: NamedMap = NamedMap {
    name: "common.Values",
    methods: &["AsMap", "Encode", "PathValue", "Table", "YAML"],
    receiver: |map| Rc::new(Values(map)),
};

/// Returns the map at a dotted path.
///
/// # Errors
/// Returns the first key that does not name a map.
pub fn table<'p>(map: &Map, path: &'p str) -> Result<Map, &'p str> {
    path.split('.').try_fold(map.clone(), |map, key| match map.get(key.as_bytes()) {
        Some(Value::Map(table)) => Ok(table),
        _ => Err(key),
    })
}

/// Returns the value at a dotted path, unless it is a plain map.
#[must_use]
pub fn leaf(map: &Map, path: &str) -> Option<Value> {
    let (table, key) = match path.rsplit_once('.') {
        Some((above, key)) => (table(map, above).ok()?, key),
        None => (map.clone(), path),
    };
    table.get(key.as_bytes()).filter(|value| !matches!(value, Value::Map(map) if map.type_with_methods().is_none()))
}

#[derive(Debug)]
struct Values(Map);

impl Object for Values {
    fn type_name(&self) -> &'static str {
        TYPE.name
    }

    fn plain(&self) -> Value {
        Value::Map(self.0.clone().with_type(None))
    }

    fn method(&self, name: &str) -> Option<Signature> {
        let fixed: &[Type] = match name {
            "AsMap" | "YAML" => &[],
            "PathValue" | "Table" => &[Type::Text],
            // No template has a value of this type, so the method cannot be called.
            "Encode" => &[Type::Named("io.Writer")],
            _ => return None,
        };
        Some(Signature { fixed, rest: None })
    }

    fn call(&self, name: &str, call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        let path = arguments.text(0);
        match name {
            "AsMap" if self.0.entries().is_empty() => Ok(Value::map(Entries::default())),
            "AsMap" => Ok(self.plain()),
            "Table" => match table(&self.0, &path) {
                Ok(table) => Ok(Value::Map(table.with_type(Some(&TYPE)))),
                Err(key) => Err(format!("{} is not a table", quoted(key)).into()),
            },
            "PathValue" if path.is_empty() => Err("YAML path cannot be empty".into()),
            "PathValue" => leaf(&self.0, &path).ok_or_else(|| {
                format!("{} is not a value", quoted(path.rsplit('.').next().unwrap_or_default())).into()
            }),
            _ => {
                let text = yaml::to_yaml(&to_json(call, &self.plain())?);
                call.session.charge_text(text.len())?;
                Ok(text.into())
            }
        }
    }
}
