//! Helm's `.Files` object, which gives templates access to a chart's non-template files.

use std::{collections::BTreeMap, rc::Rc, sync::Arc};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde_json::{Map as JsonMap, Value as Json};
use windlass_formats::{
    glob::{Dialect, Glob},
    yaml,
};
use windlass_template::go::{
    Arguments, Call, Element, Error, GoSlice, Object, Signature,
    Type::{self, Text as T},
    Value, Width,
};

use super::chart::File;

/// The `.Files` template object: file contents by path.
#[derive(Clone, Debug)]
pub(super) struct Files {
    contents: BTreeMap<String, Arc<[u8]>>,
}

impl Files {
    pub(super) fn new(files: &[File]) -> Self {
        let contents = files.iter().map(|file| (file.name.clone(), Arc::clone(&file.data))).collect();
        Self { contents }
    }

    /// Returns the files that match `pattern`. As in Helm, an invalid pattern matches all files.
    fn glob(&self, pattern: &str) -> Self {
        let glob = Glob::new(pattern, Dialect::Url).ok();
        let fits = |name: &str| glob.as_ref().is_none_or(|glob| glob.matches(name));
        let matches = self.contents.iter().filter(|(name, _)| fits(name));
        Self { contents: matches.map(|(name, data)| (name.clone(), Arc::clone(data))).collect() }
    }

    /// Returns a YAML map from each file's base name to its content, encoded with `show`.
    fn as_yaml(&self, show: fn(&[u8]) -> String) -> String {
        if self.contents.is_empty() {
            return "{}".to_owned();
        }
        let entry =
            |(path, data): (&String, &Arc<[u8]>)| (crate::path::base_name(path).to_owned(), Json::String(show(data)));
        let map: JsonMap<String, Json> = self.contents.iter().map(entry).collect();
        let text = yaml::to_yaml(&Json::Object(map));
        text.strip_suffix('\n').unwrap_or(&text).to_owned()
    }

    fn lines(&self, path: &str) -> Value {
        match self.contents.get(path).map(|data| &**data) {
            None | Some([]) => Value::texts(Vec::<&str>::new()),
            Some(data) => Value::texts(data.strip_suffix(b"\n").unwrap_or(data).split(|byte| *byte == b'\n')),
        }
    }
}

impl Object for Files {
    fn type_name(&self) -> &'static str {
        "engine.files"
    }

    fn plain(&self) -> Value {
        let content = |data: &Arc<[u8]>| Value::Object(Rc::new(Bytes(Arc::clone(data))));
        Value::map(self.contents.iter().map(|(path, data)| (path.as_str().into(), content(data))).collect())
    }

    fn method(&self, name: &str) -> Option<Signature> {
        let fixed: &[Type] = match name {
            "Get" | "GetBytes" | "Glob" | "Lines" => &[T],
            "AsConfig" | "AsSecrets" => &[],
            _ => return None,
        };
        Some(Signature { fixed, rest: None })
    }

    fn call(&self, name: &str, call: &Call<'_>, arguments: Arguments<'_>) -> Result<Value, Error> {
        let argument = arguments.text(0);
        let found = || self.contents.get(&*argument).cloned().unwrap_or_default();
        call.session.charge_steps(self.contents.len())?;
        Ok(match name {
            "Get" => Value::from(&*found()),
            "GetBytes" => Value::Object(Rc::new(Bytes(found()))),
            "Glob" => Value::Object(Rc::new(self.glob(&argument))),
            "Lines" => self.lines(&argument),
            "AsConfig" => self.as_yaml(|data| String::from_utf8_lossy(data).into_owned()).into(),
            _ => self.as_yaml(|data| STANDARD.encode(data)).into(),
        })
    }
}

/// A file's content as a Go `[]byte`, which templates must convert before using it as a string.
#[derive(Clone, Debug)]
struct Bytes(Arc<[u8]>);

impl Object for Bytes {
    fn type_name(&self) -> &'static str {
        "[]uint8"
    }

    fn plain(&self) -> Value {
        let items = self.0.iter().map(|byte| Value::Int((*byte).into(), Width::Uint8)).collect();
        Value::List(GoSlice::new(items, Element::Any))
    }

    fn text(&self) -> Option<String> {
        Some(String::from_utf8_lossy(&self.0).into_owned())
    }

    fn json(&self) -> Option<String> {
        Some(STANDARD.encode(&self.0))
    }

    fn method(&self, _: &str) -> Option<Signature> {
        None
    }

    fn call(&self, name: &str, _: &Call<'_>, _: Arguments<'_>) -> Result<Value, Error> {
        Err(format!("there is no method {name}").into())
    }
}
