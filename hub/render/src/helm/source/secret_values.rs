//! Finds the Helm values that an error message must not quote. A chart can print any value with `fail` or `required`.

use serde_json::Value;

/// The endings of the keys that have secret values, in lower case and without separators.
const SECRET_ENDINGS: [&str; 10] = [
    "password",
    "passwd",
    "passphrase",
    "secret",
    "token",
    "credentials",
    "apikey",
    "accesskey",
    "privatekey",
    "secretkey",
];

fn is_secret_name(name: &str) -> bool {
    let name: String = name.chars().filter(char::is_ascii_alphanumeric).map(|it| it.to_ascii_lowercase()).collect();
    // By convention, `existingSecret` is the name of a Secret.
    !name.starts_with("existing") && SECRET_ENDINGS.iter().any(|ending| name.ends_with(ending))
}

/// Returns the strings whose keys name a secret. The YAML parser limits the depth.
pub(super) fn find(values: &Value) -> Vec<String> {
    match values {
        Value::Array(items) => items.iter().flat_map(find).collect(),
        Value::Object(fields) => {
            let of_field = |(key, value): (&String, &Value)| match value.as_str() {
                // In `secretKey: password`, the value names a key, and messages need that word.
                Some(text) if is_secret_name(key) && !SECRET_ENDINGS.contains(&text) => vec![text.to_owned()],
                Some(_) | None => find(value),
            };
            fields.iter().flat_map(of_field).collect()
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => Vec::new(),
    }
}
