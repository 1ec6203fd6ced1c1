//! Removes the credentials of a request from the text of a response, which is stored and shown to users.

use windlass_formats::percent;

/// The length from which a part of a credential is recognized. A server can quote it truncated or partly encoded.
const FRAGMENT_CHARS: usize = 12;
/// The length from which a header or parameter in the configuration file is treated as a credential. Shorter values,
/// such as `false`, also occur in ordinary messages.
const SETTING_BYTES_MIN: usize = 8;
/// The number of characters of a text that are examined and kept.
const TEXT_CHARS_MAX: usize = 1000;

/// The credentials that a request contains.
#[derive(Clone, Default)]
pub(super) struct Secrets(Vec<String>);

impl Secrets {
    pub(super) fn add(&mut self, secret: &str) {
        let secret = secret.trim();
        if !secret.is_empty() {
            self.0.extend([secret.to_owned(), percent::encode(secret)]);
        }
    }

    /// Adds the value of a header or parameter that may be a credential.
    pub(super) fn add_setting(&mut self, value: &str) {
        if value.len() >= SETTING_BYTES_MIN {
            self.add_header(value);
        }
    }

    /// Adds a header's value, and its credential without a scheme such as `Bearer`.
    pub(super) fn add_header(&mut self, value: &str) {
        self.add(value);
        self.add(value.split_once(' ').map_or("", |(_, credential)| credential));
    }

    /// Returns the start of `text`, with `***` in place of each credential.
    pub(super) fn redact(&self, text: &str) -> String {
        let characters: Vec<char> = text.chars().take(TEXT_CHARS_MAX).collect();
        let (mut redacted, mut hidden_until) = (String::new(), 0);
        for (index, character) in characters.iter().enumerate() {
            let found = self.0.iter().filter_map(|secret| {
                let length = secret.chars().take(FRAGMENT_CHARS).count();
                let fragment: String = characters.get(index..index + length)?.iter().collect();
                secret.contains(&fragment).then_some(length)
            });
            if let Some(length) = found.max() {
                redacted.push_str(if index < hidden_until { "" } else { "***" });
                hidden_until = hidden_until.max(index + length);
            } else if index >= hidden_until {
                redacted.push(*character);
            }
        }
        redacted
    }
}
