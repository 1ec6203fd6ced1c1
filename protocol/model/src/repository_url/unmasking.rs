//! Restores the passwords in an object that a client has read with masks and written back.
//!
//! Invariant: a password never moves to another URL, and a mask is never stored.

use std::collections::BTreeMap;

use serde_json::Value;

use super::masking::{UrlSecrets, has_masked_password, is_masked, mask_passwords, masked_address, rewrite_urls};

/// A masked URL that does not identify one URL of the stored object, so that its password cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the password in the URL {0} is masked, and the stored object does not have exactly one password for this URL: \
     replace *** with the credentials. For a repository, you can instead register them with `windlass repo add`"
)]
pub struct UnknownPassword(String);

/// The text after the scheme of each URL with a password, by the masked URL. It is `None` if several URLs look the same.
type StoredUrls = BTreeMap<String, Option<String>>;

/// Gives the masked URLs in `written` the passwords that they have in `stored`.
///
/// # Errors
/// Fails if `stored` does not have one of the masked URLs, or has it with several passwords.
pub fn restore_passwords(stored: &Value, written: &mut Value) -> Result<(), UnknownPassword> {
    restore(stored, stored, written, &mut None)
}

/// Restores one field of the object `whole`. `urls` is collected when it is first needed.
fn restore(
    whole: &Value,
    stored: &Value,
    written: &mut Value,
    urls: &mut Option<StoredUrls>,
) -> Result<(), UnknownPassword> {
    match written {
        Value::Array(items) => {
            let before = stored.as_array().map(Vec::as_slice).unwrap_or_default();
            let has_same_length = before.len() == items.len();
            for (index, item) in items.iter_mut().enumerate() {
                // After a removal or a new order, the position has another item.
                let same = before.get(index).filter(|it| match item.get("name") {
                    Some(name) => it.get("name") == Some(name),
                    None => has_same_length,
                });
                restore(whole, same.unwrap_or(&Value::Null), item, urls)?;
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                restore(whole, stored.get(name).unwrap_or(&Value::Null), field, urls)?;
            }
        }
        Value::String(text) if has_masked_password(text) => {
            *text = match stored.as_str() {
                Some(before) if mask_passwords(before) == text.as_str() => before.to_owned(),
                Some(_) | None => with_passwords(text, urls.get_or_insert_with(|| stored_urls(whole)))?,
            };
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

fn with_passwords(text: &str, urls: &StoredUrls) -> Result<String, UnknownPassword> {
    let mut unknown = None;
    let restored = rewrite_urls(text, |scheme, address| {
        let url = is_masked(address).then(|| format!("{scheme}://{address}"))?;
        let found = urls.get(&url).cloned().flatten();
        if found.is_none() {
            unknown = Some(UnknownPassword(url));
        }
        found
    });
    match unknown {
        Some(error) => Err(error),
        None => Ok(restored.into_owned()),
    }
}

fn stored_urls(object: &Value) -> StoredUrls {
    // The history can have earlier passwords for a URL. Its newest counts, unless the spec has the URL.
    let mut urls: StoredUrls = urls_in(object).into_iter().map(|(url, address)| (url, Some(address))).collect();
    let mut current = StoredUrls::new();
    let spec = object.get("spec").or_else(|| object.is_object().then_some(object));
    for (url, address) in spec.map(urls_in).unwrap_or_default() {
        current.entry(url).or_insert_with(|| Some(address.clone())).take_if(|known| *known != address);
    }
    urls.extend(current);
    urls
}

/// Returns each URL with a password in its masked form, with the text after its scheme.
fn urls_in(value: &Value) -> Vec<(String, String)> {
    let mut urls = Vec::new();
    rewrite_urls(&value.to_string(), |scheme, address| {
        let masked = masked_address(scheme, address, UrlSecrets::Passwords)?;
        urls.push((format!("{scheme}://{masked}"), address.to_owned()));
        None
    });
    urls
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(stored: &Value) -> Value {
        serde_json::from_str(&mask_passwords(&stored.to_string())).unwrap()
    }

    #[test]
    fn a_masked_url_gets_back_only_its_own_password() {
        let (new, old, masked) = ("https://ci:new@h/a", "https://ci:old@h/a", "https://***@h/a");
        let stored = json!({"spec": {"source": new}, "status": [old]});
        let mut written = json!({"spec": {"sources": [format!("url: {masked}\n")]}, "status": [masked]});
        restore_passwords(&stored, &mut written).unwrap();
        assert_eq!(written, json!({"spec": {"sources": [format!("url: {new}\n")]}, "status": [old]}));
        for other in ["https://***@other/a", "https://***@h/b", "http://***@h/a", "mysql://h?password=***"] {
            let mut written = json!({"spec": {"source": other}});
            assert_eq!(restore_passwords(&stored, &mut written), Err(UnknownPassword(other.to_owned())));
        }
    }

    #[test]
    fn edited_values_keep_the_password_of_each_user() {
        let values = "a: postgres://reader:one@db/a\nb: postgres://writer:two@db/a\nc: 'mysql://db?password=three'\n";
        let stored = json!({"spec": {"values": values}});
        let edited = format!("replicas: 2\n{}", read(&stored)["spec"]["values"].as_str().unwrap());
        let mut written = json!({"spec": {"values": edited}});
        restore_passwords(&stored, &mut written).unwrap();
        assert_eq!(written["spec"]["values"], format!("replicas: 2\n{values}"));
    }

    #[test]
    fn urls_that_look_the_same_never_swap_their_passwords() {
        let parameters = json!([{"name": "a", "value": "https://a:1@h"}, {"name": "b", "value": "https://b:2@h"}]);
        let stored = json!({"spec": {"parameters": parameters}});
        let mut written = read(&stored);
        written["spec"]["parameters"].as_array_mut().unwrap().push(json!({"name": "c", "value": "1"}));
        restore_passwords(&stored, &mut written).unwrap();
        assert_eq!(written["spec"]["parameters"].as_array().unwrap()[..2], parameters.as_array().unwrap()[..]);

        let mut written = read(&stored);
        written["spec"]["parameters"].as_array_mut().unwrap().remove(0);
        assert!(restore_passwords(&stored, &mut written).is_err());
    }
}
