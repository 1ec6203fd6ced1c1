//! Keeps the passwords in URLs out of everything that Windlass shows.
//!
//! [`mask_passwords`] masks the URLs in any text, and the API and the log apply it to their output. [`restore_passwords`]
//! undoes that in an object which a client has read and written back. [`without_password`] and [`without_login`] make the
//! name of a repository from its URL.

use std::{borrow::Cow, collections::BTreeMap};

use serde_json::Value;

/// The end of a URL whose query is masked.
pub const MASKED_QUERY: &str = "?***";
/// The text between the scheme and the host of a URL whose login is masked.
pub const MASKED_LOGIN: &str = "://***@";
const LOGIN_MASK: &str = "***@";

/// The schemes of repositories and proxies.
const SCHEMES: [&str; 6] = ["https", "http", "oci", "ssh", "socks5", "socks5h"];
/// The length from which a user name without a password is taken for a token. The shortest tokens of Git providers have
/// 20 characters.
const TOKEN_BYTES_MIN: usize = 20;

/// A masked URL that the stored object does not have, so that its password cannot be restored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the password in the URL {0} is masked, and the stored object does not have this URL: replace *** with the login, \
     or remove it and register the credentials with `windlass repo add`"
)]
pub struct UnknownPassword(String);

/// Returns the login of a URL with its `@`, or an empty string. `address` is the text after the scheme.
fn login(address: &str) -> &str {
    let authority = address.split(['/', '\\', '?', '#']).next().unwrap_or_default();
    // An unescaped password can contain these delimiters. Its start then stands in the place of the port.
    let port = authority.split_once(':').map_or("", |(_, port)| port);
    let is_malformed =
        !authority.starts_with('[') && port.bytes().any(|it| it.is_ascii_graphic() && !it.is_ascii_digit());
    let searched = if is_malformed && !authority.contains('@') { address } else { authority };
    searched.rfind('@').and_then(|at| address.get(..=at)).unwrap_or_default()
}

/// Splits a URL into its scheme with `://`, its login with `@`, and the rest. The first two can be empty.
fn split_login(url: &str) -> (&str, &str, &str) {
    let (scheme, address) = url.split_at(url.find("://").map_or(0, |at| at + "://".len()));
    // In `host:path`, the text after the colon is no port.
    let searched = if scheme.is_empty() { address.split('/').next().unwrap_or_default() } else { address };
    let (login, rest) = address.split_at(login(searched).len());
    (scheme, login, rest)
}

/// Removes the user name and password from a URL, and masks its query, which can be a signature.
#[must_use]
pub fn without_login(url: &str) -> String {
    let (scheme, _, rest) = split_login(url);
    match rest.split_once('?') {
        Some((place, _)) => format!("{scheme}{place}{MASKED_QUERY}"),
        None => format!("{scheme}{rest}"),
    }
}

/// Applies [`without_login`] to a URL that can contain a secret. The user name of an SSH URL is none.
#[must_use]
pub fn without_password(url: &str) -> String {
    let (scheme, login, _) = split_login(url);
    let is_http = ["http://", "https://"].iter().any(|known| scheme.trim().eq_ignore_ascii_case(known));
    if is_http || login.contains(':') { without_login(url) } else { url.to_owned() }
}

/// Returns whether a login is a reference that a template or a shell fills in, such as `${TOKEN}`.
fn is_placeholder(text: &str) -> bool {
    let is_variable = |name: &str| name.bytes().all(|it| it.is_ascii_uppercase() || it == b'_');
    ["{{", "${", "$("].iter().any(|start| text.starts_with(start)) || text.strip_prefix('$').is_some_and(is_variable)
}

/// Returns the text after a URL's scheme with a mask for its login, or `None` if the login has no secret.
fn masked_address(scheme: &str, address: &str) -> Option<String> {
    let login = login(address).strip_suffix('@')?;
    let is_secret = match login.split_once(':') {
        Some((_, password)) => !is_placeholder(password),
        None => scheme != "ssh" && login.len() >= TOKEN_BYTES_MIN && !is_placeholder(login),
    };
    let rest = address.get(login.len() + 1..)?;
    is_secret.then(|| format!("{LOGIN_MASK}{rest}"))
}

/// Returns whether a character ends a URL. These include all that JSON escapes, so a string and its JSON have the same URLs.
fn ends_url(character: char) -> bool {
    character.is_whitespace() || character.is_control() || matches!(character, '"' | '\\' | '`' | '<' | '>')
}

/// Calls `replace` with the scheme and the rest of each URL in a text. Its result replaces that rest.
fn rewrite_urls(text: &str, mut replace: impl FnMut(&'static str, &str) -> Option<String>) -> Cow<'_, str> {
    if !text.contains('@') {
        return Cow::Borrowed(text);
    }
    let (mut result, mut copied, mut start) = (String::new(), 0, 0);
    let mut scheme = None;
    for piece in text.split("://") {
        let address = piece.split(ends_url).next().unwrap_or_default();
        if let Some(replacement) = scheme.and_then(|scheme| replace(scheme, address)) {
            result.push_str(text.get(copied..start).unwrap_or_default());
            result.push_str(&replacement);
            copied = start + address.len();
        }
        scheme = SCHEMES.into_iter().find(|known| {
            piece.get(piece.len().saturating_sub(known.len())..).is_some_and(|end| end.eq_ignore_ascii_case(known))
        });
        start += piece.len() + "://".len();
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    result.push_str(text.get(copied..).unwrap_or_default());
    Cow::Owned(result)
}

/// Returns a text in which `***` replaces each login of a URL that has a password or a token. JSON stays valid.
#[must_use]
pub fn mask_passwords(text: &str) -> Cow<'_, str> {
    rewrite_urls(text, masked_address)
}

/// The text after the scheme of each URL with a password, by its scheme and its masked form.
type StoredUrls = BTreeMap<(&'static str, String), String>;

/// Gives the masked URLs in `written` the logins that they have in `stored`. A password never moves to another URL.
///
/// # Errors
/// Fails if `stored` does not have one of the masked URLs.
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
            for (index, item) in items.iter_mut().enumerate() {
                restore(whole, stored.get(index).unwrap_or(&Value::Null), item, urls)?;
            }
        }
        Value::Object(fields) => {
            for (name, field) in fields {
                restore(whole, stored.get(name).unwrap_or(&Value::Null), field, urls)?;
            }
        }
        Value::String(text) if text.contains(MASKED_LOGIN) => {
            *text = match stored.as_str() {
                Some(before) if mask_passwords(before) == text.as_str() => before.to_owned(),
                Some(_) | None => with_logins(text, urls.get_or_insert_with(|| stored_urls(whole)))?,
            };
        }
        Value::String(_) | Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    Ok(())
}

fn with_logins(text: &str, urls: &StoredUrls) -> Result<String, UnknownPassword> {
    let mut unknown = None;
    let restored = rewrite_urls(text, |scheme, address| {
        let found = urls.get(&(scheme, address.to_owned())).cloned();
        if found.is_none() && address.starts_with(LOGIN_MASK) {
            unknown = Some(UnknownPassword(format!("{scheme}://{address}")));
        }
        found
    });
    match unknown {
        Some(error) => Err(error),
        None => Ok(restored.into_owned()),
    }
}

fn stored_urls(object: &Value) -> StoredUrls {
    let mut urls = StoredUrls::new();
    // The spec comes last, because the history can have an earlier password for the same URL.
    for part in [object, object.get("spec").unwrap_or(&Value::Null)] {
        rewrite_urls(&part.to_string(), |scheme, address| {
            urls.insert((scheme, masked_address(scheme, address)?), address.to_owned());
            None
        });
    }
    urls
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn passwords_and_tokens_are_masked_in_any_text() {
        for (text, masked) in [
            ("get https://ci:pw@git.test/a: 401", "get https://***@git.test/a: 401"),
            ("HTTP://ci:p@w@h,oci://u:p@r/a@sha256:1", "HTTP://***@h,oci://***@r/a@sha256:1"),
            ("https://ci:p/w@git.test/a", "https://***@git.test/a"),
            ("https://glpat-01234567890123456789@git.test", "https://***@git.test"),
            (r#"{"a":"{\"b\":\"ssh://git:pw@h/é\"}"}"#, r#"{"a":"{\"b\":\"ssh://***@h/é\"}"}"#),
        ] {
            assert_eq!(mask_passwords(text), masked);
            assert_eq!(mask_passwords(masked), masked);
        }
        for text in [
            "ssh://git@git.test:22/a https://acme@dev.azure.com/acme oci://r:5000/a@sha256:1 https://[::1]:8/a@b",
            r#"["https://h:1","kim@example.com"]"#,
            "https://ci:${TOKEN}@h https://ci:$TOKEN@h https://ci:{{.token}}@h",
        ] {
            assert_eq!(mask_passwords(text), text);
        }
    }

    #[test]
    fn the_name_of_a_repository_has_no_secret_and_keeps_its_host() {
        for (url, name) in [
            ("https://ci:p/w@git.test/a?sig=1", "https://git.test/a?***"),
            ("oci://ci:pw@registry.test/a", "oci://registry.test/a"),
            ("ci:pw@registry.test/a", "registry.test/a"),
            ("git@git.test:a/b@c", "git@git.test:a/b@c"),
            ("https://one.test:443/a@two.test/b", "https://one.test:443/a@two.test/b"),
        ] {
            assert_eq!(without_password(url), name);
        }
    }

    #[test]
    fn a_masked_url_gets_back_only_its_own_password() {
        let (new, old, masked) = ("https://ci:new@h/a", "https://ci:old@h/a", "https://***@h/a");
        let stored = json!({"spec": {"source": new}, "status": [old]});
        let mut written = json!({"spec": {"sources": [format!("url: {masked}\n")]}, "status": [masked]});
        restore_passwords(&stored, &mut written).unwrap();
        assert_eq!(written, json!({"spec": {"sources": [format!("url: {new}\n")]}, "status": [old]}));
        for other in ["https://***@other/a", "https://***@h/b", "http://***@h/a"] {
            let mut written = json!({"spec": {"source": other}});
            assert_eq!(restore_passwords(&stored, &mut written), Err(UnknownPassword(other.to_owned())));
        }
    }
}
