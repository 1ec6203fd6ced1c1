//! Keeps the passwords in URLs out of everything that Windlass shows.
//!
//! [`mask_urls`] masks the URLs of every scheme in any text. The API and the logs apply it as [`mask_passwords`].
//! [`without_password`] and [`without_login`] make the name of a repository from its URL.

use std::borrow::Cow;

/// The end of a URL whose query is masked.
pub const MASKED_QUERY: &str = "?***";
const MASK: &str = "***";

/// The schemes of repositories and proxies, whose providers accept a token in place of the user name.
const TOKEN_SCHEMES: [&str; 6] = ["https", "http", "oci", "ssh", "socks5", "socks5h"];
/// The ends of the schemes in which a login without a password is never a token. Azure's storage has its container there.
const NAME_SCHEMES: [&str; 5] = ["ssh", "abfs", "abfss", "wasb", "wasbs"];
/// The length from which a user name is taken for a token. The shortest tokens of Git providers have 20 characters.
const TOKEN_BYTES_MIN: usize = 20;
/// The ends of the names of the query parameters that have a password, as in JDBC.
const PASSWORD_PARAMETERS: [&str; 3] = ["password", "passwd", "pwd"];
/// The query parameters that Kustomize defines. Any other can be a signature.
const PUBLIC_PARAMETERS: [&str; 5] = ["", "ref", "version", "submodules", "timeout"];

/// The parts of a URL that [`mask_urls`] hides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UrlSecrets {
    /// Passwords and tokens. A client may write the text back, so everything else stays.
    Passwords,
    /// Also every other login and query that could be a credential. This suits diagnostics.
    Possible,
}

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

/// Returns the user name and password in a URL, or an empty string.
pub(crate) fn login_of(url: &str) -> &str {
    split_login(url).1.trim_end_matches('@')
}

/// Returns the user name in a URL, or an empty string.
pub(crate) fn user_name(url: &str) -> &str {
    login_of(url).split(':').next().unwrap_or_default()
}

/// Returns whether a URL has a query parameter that Kustomize does not define, which can be a signature.
#[must_use]
pub fn is_signed_url(url: &str) -> bool {
    url.split_once('?').is_some_and(|(_, query)| is_signed_query(query))
}

fn is_signed_query(query: &str) -> bool {
    query.split('&').any(|pair| !PUBLIC_PARAMETERS.contains(&pair.split_once('=').map_or(pair, |(name, _)| name)))
}

/// Returns the text that is shown in place of a login, or `None` if the login has no secret.
fn masked_login(scheme: &str, login: &str, secrets: UrlSecrets) -> Option<String> {
    let scheme = scheme.to_ascii_lowercase();
    let (user, password) = login.split_once(':').map_or((login, None), |(user, password)| (user, Some(password)));
    let is_token = secrets == UrlSecrets::Possible || (user.len() >= TOKEN_BYTES_MIN && !is_placeholder(user));
    match password {
        Some(password) if is_placeholder(password) => None,
        Some(_) if is_token || TOKEN_SCHEMES.contains(&scheme.as_str()) => Some(MASK.to_owned()),
        // The user name tells the URLs of one database apart when a client writes them back.
        Some(_) => Some(format!("{user}:{MASK}")),
        None => (is_token && !NAME_SCHEMES.iter().any(|end| scheme.ends_with(end))).then(|| MASK.to_owned()),
    }
}

/// Returns the text after a URL's login with masks in its query.
fn masked_query(place: &str, secrets: UrlSecrets) -> Cow<'_, str> {
    // The query continues after a URL in one of its parameters, so it can begin with any separator.
    let Some((path, query)) = place.find(['?', '&', ';']).map(|at| place.split_at(at + 1)) else { return place.into() };
    if secrets == UrlSecrets::Possible && is_signed_query(query) {
        return format!("{path}{MASK}{}", split_punctuation(query).1).into();
    }
    let mut masked = path.to_owned();
    for pair in query.split_inclusive(['&', ';']) {
        let (name, value) = pair.split_once('=').unwrap_or_default();
        let (value, end) = split_punctuation(value);
        let is_password = PASSWORD_PARAMETERS.iter().any(|end| name.to_ascii_lowercase().ends_with(end));
        if is_password && !value.is_empty() && !is_placeholder(value) {
            masked.extend([name, "=", MASK, end]);
        } else {
            masked.push_str(pair);
        }
    }
    masked.into()
}

/// Splits off the characters at the end of a value that belong to the text around it.
fn split_punctuation(value: &str) -> (&str, &str) {
    value.split_at(value.trim_end_matches(['&', ';', '\'', ',', ':', ')', ']', '}']).len())
}

/// Returns the text after a URL's scheme with masks, or `None` if it has no secret.
pub(super) fn masked_address(scheme: &str, address: &str, secrets: UrlSecrets) -> Option<String> {
    let (login, place) = address.split_at(login(address).len());
    // In the reference of an image, the `@` starts the digest.
    let shown = login.strip_suffix('@').filter(|_| !place.starts_with("sha256:"));
    let shown = shown.and_then(|login| masked_login(scheme, login, secrets));
    let masked = match (shown, masked_query(place, secrets)) {
        (None, Cow::Borrowed(_)) => return None,
        (None, place) => format!("{login}{place}"),
        (Some(shown), place) => format!("{shown}@{place}"),
    };
    (masked != address).then_some(masked)
}

/// Returns whether a character ends a URL. These include all that JSON escapes, so a string and its JSON have the same URLs.
fn ends_url(character: char) -> bool {
    character.is_whitespace() || character.is_control() || matches!(character, '"' | '\\' | '`' | '<' | '>')
}

/// Returns the scheme at the end of a text.
fn last_scheme(text: &str) -> &str {
    let before = text.trim_end_matches(|it: char| it.is_ascii_alphanumeric() || matches!(it, '+' | '.' | '-'));
    let scheme = text.get(before.len()..).unwrap_or_default();
    // In JSON, the letter of an escape such as `\n` can come first.
    if before.ends_with('\\') { scheme.get(1..).unwrap_or_default() } else { scheme }
}

/// Calls `replace` with the scheme and the rest of each URL in a text. Its result replaces that rest.
pub(super) fn rewrite_urls<'a>(
    text: &'a str,
    mut replace: impl FnMut(&'a str, &'a str) -> Option<String>,
) -> Cow<'a, str> {
    let starts = text.match_indices(":/").filter_map(|(at, _)| {
        let (before, after) = text.split_at(at);
        let scheme = last_scheme(before);
        if after.starts_with("://") {
            return Some((scheme, at, at + "://".len()));
        }
        // A URL that has become a file's path has lost a slash.
        ["http", "https"].contains(&scheme).then_some((scheme, at, at + ":/".len()))
    });
    let (mut starts, mut result, mut copied) = (starts.peekable(), String::new(), 0);
    while let Some((scheme, _, start)) = starts.next() {
        let end = starts.peek().map_or(text.len(), |(_, next, _)| *next);
        let address = text.get(start..end).and_then(|piece| piece.split(ends_url).next()).unwrap_or_default();
        if let Some(replacement) = replace(scheme, address) {
            result.extend([text.get(copied..start).unwrap_or_default(), &replacement]);
            copied = start + address.len();
        }
    }
    if copied == 0 {
        return Cow::Borrowed(text);
    }
    result.push_str(text.get(copied..).unwrap_or_default());
    Cow::Owned(result)
}

/// Returns a text in which `***` replaces the secrets of each URL. JSON stays valid.
#[must_use]
pub fn mask_urls(text: &str, secrets: UrlSecrets) -> Cow<'_, str> {
    rewrite_urls(text, |scheme, address| masked_address(scheme, address, secrets))
}

/// Returns a text without the passwords and tokens of its URLs.
#[must_use]
pub fn mask_passwords(text: &str) -> Cow<'_, str> {
    mask_urls(text, UrlSecrets::Passwords)
}

/// Returns whether the text after a URL's scheme has a mask from [`mask_passwords`].
pub(super) fn is_masked(address: &str) -> bool {
    let has_mask = |pair: &str| {
        let (name, value) = pair.split_once('=').unwrap_or_default();
        split_punctuation(value).0 == MASK
            && PASSWORD_PARAMETERS.iter().any(|it| name.to_ascii_lowercase().ends_with(it))
    };
    let login = login(address);
    login == "***@" || login.ends_with(":***@") || address.split(['?', '&', ';']).skip(1).any(has_mask)
}

/// Returns whether a text has a URL whose password is masked.
#[must_use]
pub fn has_masked_password(text: &str) -> bool {
    text.contains(MASK)
        && matches!(rewrite_urls(text, |_, address| is_masked(address).then(String::new)), Cow::Owned(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn passwords_and_tokens_are_masked_in_any_text() {
        for (text, masked) in [
            ("get https://ci:pw@git.test/a: 401", "get https://***@git.test/a: 401"),
            ("HTTP://ci:p@w@h,oci://u:p@r/a@sha256:1", "HTTP://***@h,oci://***@r/a@sha256:1"),
            ("https://ci:p/w@git.test/a", "https://***@git.test/a"),
            ("https://glpat-01234567890123456789@git.test", "https://***@git.test"),
            (r#"{"a":"{\"b\":\"ssh://git:pw@h/é\"}"}"#, r#"{"a":"{\"b\":\"ssh://***@h/é\"}"}"#),
            (r#""a\nssh://git:pw@h""#, r#""a\nssh://***@h""#),
            ("dsn: postgres://shop:pw@db:5432/a", "dsn: postgres://shop:***@db:5432/a"),
            ("redis://:pw@cache mongodb+srv://a:pw@b,c/d", "redis://:***@cache mongodb+srv://a:***@b,c/d"),
            ("nats://01234567890123456789@bus", "nats://***@bus"),
            ("'jdbc:mysql://db/a?password=pw&user=a'", "'jdbc:mysql://db/a?password=***&user=a'"),
            ("['jdbc:sqlserver://db;PWD=pw']", "['jdbc:sqlserver://db;PWD=***']"),
        ] {
            assert_eq!(mask_passwords(text), masked);
            assert_eq!(mask_passwords(masked), masked);
            assert!(has_masked_password(masked) && !has_masked_password(text), "{text}");
        }
        for text in [
            "ssh://git@git.test:22/a https://acme@dev.azure.com/acme oci://r:5000/a@sha256:1 https://[::1]:8/a@b",
            r#"["https://h:1","kim@example.com"]"#,
            "https://ci:${TOKEN}@h https://ci:$TOKEN@h https://ci:{{.token}}@h mysql://h?password=$(PASSWORD)",
            "docker://nginx:1@sha256:1 abfss://a-container-with-a-long-name@account.test https://h/a?b=1&password=",
        ] {
            assert_eq!(mask_passwords(text), text);
        }
    }

    #[test]
    fn diagnostics_also_lose_user_names_and_signatures() {
        for (text, masked) in [
            ("'https://h/a?sv=1&sig=a//b@c': 403", "'https://h/a?***': 403"),
            ("https://h/a?next=https://b&sig=1", "https://h/a?***://b&***"),
            ("https://short@h/a?ref=v1&timeout=9", "https://***@h/a?ref=v1&timeout=9"),
            ("https:/u:p@h/a/b.yaml", "https:/***@h/a/b.yaml"),
            ("ssh://git@h/a", "ssh://git@h/a"),
        ] {
            assert_eq!(mask_urls(text, UrlSecrets::Possible), masked);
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
}
