//! Parses the arguments of `--set` and related flags, such as `a.b=1,list[2]=x,names={y,z}`.

use windlass_template::go::{Map, Value, Width};

use super::values;

/// The largest allowed list index, as in Helm.
const INDEX_MAX: i64 = 65_536;
/// The maximum nesting depth of a dotted key, as in Helm.
const LEVELS_MAX: usize = 30;

/// The way the value after `=` is interpreted, which depends on the flag.
pub(super) enum ValueSyntax<'r> {
    /// `--set`: integers, booleans and `null` are converted to their types.
    Typed,
    /// `--set-string`: the value is always a string.
    Text,
    /// `--set-file`: the value is the content of the named file.
    File(&'r dyn Fn(&str) -> Result<Vec<u8>, String>),
    /// `--set-json`: the value is parsed as JSON.
    Json,
    /// `--set-literal`: the value is the rest of the argument, unchanged.
    Literal,
}

enum Stop {
    /// The end of the argument was reached.
    End,
    Wrong(String),
}

impl<M: Into<String>> From<M> for Stop {
    fn from(message: M) -> Self {
        Self::Wrong(message.into())
    }
}

/// Parses one `--set`-style argument and writes its assignments into `values`, overwriting existing ones.
pub(super) fn set(argument: &str, reading: &ValueSyntax<'_>, values: &Map) -> Result<(), String> {
    let text: Vec<char> = argument.chars().collect();
    let mut parser = Parser { text: &text, place: 0, reading };
    loop {
        match parser.key(values, 0) {
            Ok(()) => {}
            Err(Stop::End) => return Ok(()),
            Err(Stop::Wrong(message)) => return Err(message),
        }
    }
}

struct Parser<'p> {
    text: &'p [char],
    place: usize,
    reading: &'p ValueSyntax<'p>,
}

impl Parser<'_> {
    fn next(&mut self) -> Option<char> {
        let next = self.text.get(self.place).copied();
        self.place += usize::from(next.is_some());
        next
    }

    /// Reads up to the next character in `stops`. Returns the text read and that character, or `None` at the end of the
    /// input.
    fn until(&mut self, stops: &str) -> (String, Option<char>) {
        let mut text = String::new();
        while let Some(next) = self.next() {
            match next {
                stop if stops.contains(stop) => return (text, Some(stop)),
                '\\' if !self.is_literal() => match self.next() {
                    Some(escaped) => text.push(escaped),
                    None => return (text, None),
                },
                other => text.push(other),
            }
        }
        (text, None)
    }

    const fn is_literal(&self) -> bool {
        matches!(self.reading, ValueSyntax::Literal)
    }

    fn key(&mut self, table: &Map, level: usize) -> Result<(), Stop> {
        let (name, last) = self.until(if self.is_literal() { "=[." } else { "=[,." });
        let set = |value| {
            if !name.is_empty() {
                table.insert(name.as_str().into(), value);
            }
        };
        match last {
            None if name.is_empty() => Err(Stop::End),
            None => Err(format!("key {name:?} has no value").into()),
            Some('[') => {
                let index = self.index()?;
                let list = match table.get(name.as_bytes()) {
                    None => Vec::new(),
                    Some(Value::List(list)) => list.items().to_vec(),
                    Some(other) => return Err(no_conversion("key", &other, "[]interface {}")),
                };
                set(Value::list(self.item(list, index, level)?));
                Ok(())
            }
            Some('.') => {
                if level >= LEVELS_MAX {
                    let message = "value name nested level is greater than maximum supported nested level of";
                    return Err(format!("{message} {LEVELS_MAX}").into());
                }
                let inner = match table.get(name.as_bytes()) {
                    None => values::empty(),
                    Some(Value::Map(inner)) => inner,
                    Some(other) => return Err(no_conversion("key", &other, "map[string]interface {}")),
                };
                let ended = self.key(&inner, level + 1);
                let is_empty = inner.entries().is_empty();
                if ended.is_ok() && is_empty {
                    return Err(format!("key map {name:?} has no value").into());
                }
                if !is_empty {
                    set(Value::Map(inner));
                }
                ended
            }
            Some(',') => {
                set("".into());
                Err(format!("key {name:?} has no value (cannot end with ,)").into())
            }
            Some(_) => {
                set(self.value()?);
                Ok(())
            }
        }
    }

    /// Parses a list index up to the closing `]`.
    fn index(&mut self) -> Result<i64, Stop> {
        let (text, last) = self.until("]");
        if last.is_none() {
            return Err("error parsing index: EOF".into());
        }
        let number = text.parse::<i64>();
        number.map_err(|_| format!("error parsing index: strconv.Atoi: parsing {text:?}: invalid syntax").into())
    }

    /// Parses the assignment after `[index]` and returns `list` with that item set.
    fn item(&mut self, mut list: Vec<Value>, index: i64, level: usize) -> Result<Vec<Value>, Stop> {
        if index < 0 {
            return Err(format!("negative {index} index not allowed").into());
        }
        let (rest, last) = self.until("[.=");
        if !rest.is_empty() {
            return Err(format!("unexpected data at end of array index: {rest:?}").into());
        }
        let place = usize::try_from(index)
            .ok()
            .filter(|_| index <= INDEX_MAX)
            .ok_or_else(|| format!("index of {index} is greater than maximum supported index of {INDEX_MAX}"))?;
        let known = list.get(place).cloned();
        let value = match last {
            None => return Err(Stop::End),
            Some('[') => {
                let index = self.index()?;
                let inner = match known {
                    None | Some(Value::Nil) => Vec::new(),
                    Some(Value::List(inner)) => inner.items().to_vec(),
                    Some(other) => return Err(no_conversion("key", &other, "[]interface {}")),
                };
                Value::list(self.item(inner, index, level)?)
            }
            Some('.') => {
                let inner = match known {
                    Some(Value::Map(inner)) => inner,
                    _ => values::empty(),
                };
                self.key(&inner, level)?;
                Value::Map(inner)
            }
            Some(_) => self.value()?,
        };
        if list.len() <= place {
            list.resize(place + 1, Value::Nil);
        }
        if let Some(item) = list.get_mut(place) {
            *item = value;
        }
        Ok(list)
    }

    /// Parses the value after `=`.
    fn value(&mut self) -> Result<Value, Stop> {
        match self.reading {
            ValueSyntax::Json => return self.json(),
            ValueSyntax::Literal => {
                let rest: String = self.text.get(self.place..).unwrap_or_default().iter().collect();
                self.place = self.text.len();
                return Ok(rest.into());
            }
            _ => {}
        }
        if self.text.get(self.place) != Some(&'{') {
            let (text, _) = self.until(",");
            return self.read(text);
        }
        self.place += 1;
        let mut items = Vec::new();
        loop {
            let (text, last) = self.until(",}");
            let Some(last) = last else { return Err("list must terminate with '}'".into()) };
            items.push(self.read(text)?);
            if last == '}' {
                if self.text.get(self.place) == Some(&',') {
                    self.place += 1;
                }
                return Ok(Value::list(items));
            }
        }
    }

    fn read(&self, text: String) -> Result<Value, Stop> {
        match self.reading {
            ValueSyntax::Typed => Ok(typed(text)),
            ValueSyntax::File(read) => Ok(read(&text)?.into()),
            ValueSyntax::Text | ValueSyntax::Json | ValueSyntax::Literal => Ok(text.into()),
        }
    }

    /// Parses one JSON value and skips the whitespace and comma after it.
    fn json(&mut self) -> Result<Value, Stop> {
        if self.skip_blanks() {
            return Ok(Value::Nil);
        }
        let rest: String = self.text.get(self.place..).unwrap_or_default().iter().collect();
        let mut values = serde_json::Deserializer::from_str(&rest).into_iter::<serde_json::Value>();
        let value = match values.next() {
            Some(Ok(value)) => value,
            Some(Err(error)) => return Err(error.to_string().into()),
            None => return Ok(Value::Nil),
        };
        self.place += rest.get(..values.byte_offset()).map_or(0, |read| read.chars().count());
        self.skip_blanks();
        Value::from_json(&value).map_err(|error| error.to_string().into())
    }

    /// Skips whitespace and one comma. Returns `true` if it reached a comma or the end of the input.
    fn skip_blanks(&mut self) -> bool {
        while let Some(next) = self.text.get(self.place) {
            if *next != ',' && !next.is_whitespace() {
                return false;
            }
            self.place += 1;
            if *next == ',' {
                break;
            }
        }
        true
    }
}

fn typed(text: String) -> Value {
    for (word, value) in [("true", Value::Bool(true)), ("false", Value::Bool(false)), ("null", Value::Nil)] {
        if text.eq_ignore_ascii_case(word) {
            return value;
        }
    }
    // A number with a leading zero, such as a file mode or phone number, stays a string.
    let number = text.parse::<i64>().ok().filter(|_| text == "0" || !text.starts_with('0'));
    number.map_or_else(|| text.into(), |number| Value::Int(number, Width::Int64))
}

fn no_conversion(what: &str, value: &Value, wanted: &str) -> Stop {
    let given = if value.is_nil() { "nil".into() } else { value.type_name() };
    format!("unable to parse {what}: interface conversion: interface {{}} is {given}, not {wanted}").into()
}

/// Parses a whole JSON object, which `--set-json` accepts instead of `key=value` pairs.
pub(super) fn json_object(text: &str) -> Option<Map> {
    let value: serde_json::Value = serde_json::from_str(text).ok()?;
    match Value::from_json(&value) {
        Ok(Value::Map(map)) => Some(map),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[track_caller]
    fn check(argument: &str, reading: &ValueSyntax<'_>, expected: &str) {
        let known = serde_json::json!({"map": {"x": 1}, "list": ["a", "b"], "text": "t"});
        let Ok(Value::Map(values)) = Value::from_json(&known) else { panic!("a map") };
        let found = match set(argument, reading, &values) {
            Ok(()) => {
                for key in ["map", "list", "text"] {
                    values.remove(if argument.starts_with(key) { b"" } else { key.as_bytes() });
                }
                values::to_json(&Value::Map(values)).to_string()
            }
            Err(error) => error,
        };
        assert_eq!(found, expected, "{argument}");
    }

    #[test]
    fn arguments_are_read_as_helm_reads_them() {
        check("a=1,b.c=x,d={y,2},e=", &ValueSyntax::Typed, r#"{"a":1,"b":{"c":"x"},"d":["y",2],"e":""}"#);
        check("a=007,b=null,c=TRUE,d=1.5", &ValueSyntax::Typed, r#"{"a":"007","b":null,"c":true,"d":"1.5"}"#);
        check(r"a\.b=one\,two,c=x=y", &ValueSyntax::Typed, r#"{"a.b":"one,two","c":"x=y"}"#);
        check("list[1]=B,map.y=2", &ValueSyntax::Typed, r#"{"list":["a","B"]}"#);
        check("new[1].name=x", &ValueSyntax::Typed, r#"{"new":[null,{"name":"x"}]}"#);
        check("a=1,b={true}", &ValueSyntax::Text, r#"{"a":"1","b":["true"]}"#);
        check(r#"a={"b":[1]}, c=2"#, &ValueSyntax::Json, r#"{" c":2,"a":{"b":[1]}}"#);
        check("a.b={x},c=1", &ValueSyntax::Literal, r#"{"a":{"b":"{x},c=1"}}"#);
    }

    #[test]
    fn syntax_errors_have_helms_messages() {
        check("justkey", &ValueSyntax::Typed, r#"key "justkey" has no value"#);
        check("a,b=1", &ValueSyntax::Typed, r#"key "a" has no value (cannot end with ,)"#);
        check("a={x", &ValueSyntax::Typed, "list must terminate with '}'");
        check("a[-1]=x", &ValueSyntax::Typed, "negative -1 index not allowed");
        check("a[70000]=x", &ValueSyntax::Typed, "index of 70000 is greater than maximum supported index of 65536");
        let given = "unable to parse key: interface conversion: interface {} is string, not map[string]interface {}";
        check("text.deep=1", &ValueSyntax::Typed, given);
    }
}
