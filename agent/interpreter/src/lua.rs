//! Runs Argo CD's Lua scripts on Lua 5.4, without access to files, processes, bytecode or the debug library.

use std::collections::BTreeMap;

use mlua::{
    Function, Lua, LuaOptions, LuaSerdeExt as _, StdLib,
    chunk::ChunkMode,
    serde::{DeserializeOptions, SerializeOptions},
};
use serde_json::{Value, json};

use crate::InterpreterError;

/// The memory limit for one script, in bytes.
const MEMORY_MAX: usize = 64 * 1024 * 1024;

/// Lua code that runs before each script. It adds the functions that Lua 5.1 scripts expect, and removes those that
/// could escape the sandbox. `print` is disabled because standard output carries the responses to the parent process.
const PRELUDE: &str = r#"
for _, name in ipairs({"load", "loadfile", "dofile", "collectgarbage", "warn"}) do _G[name] = nil end
print = function() end
os = {time = os.time, date = os.date, clock = os.clock}
string.dump = nil
local modules = {os = os, string = string, table = table, math = math, utf8 = utf8}
require = function(name) return modules[name] or error("module '" .. tostring(name) .. "' is not available") end
unpack = table.unpack
table.getn = function(list) return #list end
table.maxn = function(list)
  local most = 0
  for key in pairs(list) do if type(key) == "number" and key > most then most = key end end
  return most
end
math.pow = function(base, exponent) return base ^ exponent end
math.mod = math.fmod
string.gfind = string.gmatch
"#;

/// Runs a health script and returns its `status` and `message`, or null if the script returns nothing.
pub(crate) fn health(script: &str, object: &Value) -> Result<Value, InterpreterError> {
    match run(script, object, &BTreeMap::new())? {
        Value::Null => Ok(Value::Null),
        Value::Object(map) => {
            let text = |key: &str| map.get(key).and_then(Value::as_str).unwrap_or_default();
            Ok(json!({"status": text("status"), "message": text("message")}))
        }
        other => Err(InterpreterError::Failed(format!("expected a table from the health script, got {other}"))),
    }
}

/// Runs a discovery script and returns its table of actions.
pub(crate) fn offers(script: &str, object: &Value) -> Result<Value, InterpreterError> {
    match run(script, object, &BTreeMap::new())? {
        offers @ Value::Object(_) => Ok(offers),
        other => Err(InterpreterError::Failed(format!("expected a table from the discovery script, got {other}"))),
    }
}

/// Runs an action script and returns the modified object, or a list of `{operation, resource}`.
pub(crate) fn act(
    script: &str,
    object: &Value,
    parameters: &BTreeMap<String, String>,
) -> Result<Value, InterpreterError> {
    match run(script, object, parameters)? {
        made @ (Value::Object(_) | Value::Array(_)) => Ok(made),
        other => Err(InterpreterError::Failed(format!("expected a table from the action, got {other}"))),
    }
}

fn run(script: &str, object: &Value, parameters: &BTreeMap<String, String>) -> Result<Value, InterpreterError> {
    let failed = |error: mlua::Error| InterpreterError::Failed(error_message(&error));
    let lua = sandbox().map_err(failed)?;
    let chunk = lua.load(script).set_name("=script").set_mode(ChunkMode::Text);
    let function: Function = chunk.into_function().map_err(|error| InterpreterError::Syntax(error_message(&error)))?;
    let answer = || -> mlua::Result<Value> {
        let options = SerializeOptions::new().serialize_none_to_null(false).serialize_unit_to_null(false);
        lua.globals().set("obj", lua.to_value_with(object, options)?)?;
        lua.globals().set("actionParams", lua.to_value_with(parameters, options)?)?;
        let returned: mlua::Value = function.call(())?;
        lua.from_value_with(returned, DeserializeOptions::new().deny_unsupported_types(false))
    };
    answer().map_err(failed)
}

fn sandbox() -> mlua::Result<Lua> {
    let libraries = StdLib::TABLE | StdLib::STRING | StdLib::UTF8 | StdLib::MATH | StdLib::OS;
    let lua = Lua::new_with(libraries, LuaOptions::new())?;
    lua.set_memory_limit(MEMORY_MAX)?;
    // This metatable marks lists, so that an empty one stays a list. Scripts pass it on when they copy a list.
    lua.array_metatable().raw_set("__metatable", mlua::Value::Nil)?;
    lua.load(PRELUDE).set_name("=prelude").exec()?;
    Ok(lua)
}

/// Returns the first line of a Lua error without its prefix. The other lines are a stack trace.
fn error_message(error: &mlua::Error) -> String {
    let text = error.to_string();
    let text = text.strip_prefix("runtime error: ").or_else(|| text.strip_prefix("syntax error: ")).unwrap_or(&text);
    text.lines().next().unwrap_or_default().to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn said(script: &str, object: &Value) -> String {
        match health(script, object) {
            Ok(health) => {
                format!("{} {}", health["status"].as_str().unwrap_or("-"), health["message"].as_str().unwrap_or("-"))
            }
            Err(error) => error.to_string(),
        }
    }

    #[test]
    fn scripts_read_the_object() {
        let script = r#"
            local hs = {status = "Progressing", message = "waits"}
            if obj.status ~= nil and table.getn(obj.status.conditions) > 0 then
              for i, condition in ipairs(obj.status.conditions) do
                if condition.type == "Ready" and condition.status == "True" then
                  hs.status = "Healthy"
                  hs.message = condition.message
                end
              end
            end
            return hs"#;
        assert_eq!(said(script, &json!({"kind": "Kiln"})), "Progressing waits");
        let live =
            json!({"status": {"phase": null, "conditions": [{"type": "Ready", "status": "True", "message": "hot"}]}});
        assert_eq!(said(script, &live), "Healthy hot");
    }

    #[test]
    fn scripts_cannot_escape_the_sandbox() {
        for name in ["io", "debug", "package", "load", "dofile", "os.execute", "os.getenv", "string.dump"] {
            let script = format!("return {{status = {name} == nil and \"Healthy\" or \"Degraded\"}}");
            assert_eq!(said(&script, &json!({})), "Healthy ", "{name}");
        }
        assert!(matches!(health("\u{1b}Lua", &json!({})), Err(InterpreterError::Syntax(_))));
    }

    #[test]
    fn safe_modules_can_be_required() {
        assert_eq!(
            said("local os = require(\"os\") return {status = os.time() > 0 and \"Healthy\"}", &json!({})),
            "Healthy "
        );
        assert!(said("return require(\"io\")", &json!({})).contains("not available"));
    }

    #[test]
    fn errors_name_their_line() {
        assert_eq!(
            said("local a = 1\nreturn obj.status.phase", &json!({})),
            "script:2: attempt to index a nil value (field 'status')"
        );
        assert!(said("return {", &json!({})).starts_with("script:1:"));
        assert_eq!(said("return 7", &json!({})), "expected a table from the health script, got 7");
        assert!(said("local t = {} for i = 1, 1e9 do t[i] = i end", &json!({})).contains("not enough memory"));
    }

    #[test]
    fn a_list_can_be_copied_with_its_metatable() {
        let script = "
            for _, name in ipairs({'full', 'empty'}) do
              obj.copies[name] = setmetatable({unpack(obj[name])}, getmetatable(obj[name]))
            end
            return obj";
        let made = act(script, &json!({"full": ["a", "b"], "empty": [], "copies": {}}), &BTreeMap::new()).unwrap();
        assert_eq!(made["copies"], json!({"full": ["a", "b"], "empty": []}));
    }

    #[test]
    fn actions_keep_what_they_do_not_change() {
        let object = json!({"metadata": {"finalizers": [], "annotations": {}}, "spec": {"replicas": 3, "args": ["a"]}});
        let made = act("obj.spec.paused = true\nreturn obj", &object, &BTreeMap::new()).unwrap();
        let mut expected = object;
        expected["spec"]["paused"] = json!(true);
        assert_eq!(made, expected);
        let parameters = BTreeMap::from([("replicas".to_owned(), "5".to_owned())]);
        let made = act("obj.n = tonumber(actionParams.replicas)\nreturn obj", &json!({}), &parameters).unwrap();
        assert_eq!(made, json!({"n": 5}));
    }
}
