//! Recognizes SOPS ciphertext and argocd-vault-plugin placeholders in a string, also under base64. Every search takes linear time.

use base64::{Engine as _, engine::general_purpose::STANDARD_NO_PAD};

const CIPHERTEXT_START: &str = "ENC[AES256_GCM,data:";
const PLACEHOLDER_START: &str = "<path:";

/// The maximum number of nested base64 layers to decode: a Secret's `data`, a Docker config's `auth` inside it, and one
/// accidental extra `b64enc`.
const BASE64_LAYERS_MAX: usize = 3;
/// The minimum length of a base64 run that is decoded. It is the encoded length of the shortest placeholder,
/// `<path:a#b>`.
const BASE64_RUN_MIN: usize = 14;
/// The number of base64 characters that are decoded first. Most names and hashes encode no text, which their start shows.
const PROBE_CHARS: usize = 12;

/// Calls `visit` with a string and with every text that is base64-encoded in it.
pub(super) fn visit_decoded(text: &str, visit: &mut impl FnMut(&str)) {
    visit_layers(text, BASE64_LAYERS_MAX, visit);
}

fn visit_layers(text: &str, layers: usize, visit: &mut impl FnMut(&str)) {
    visit(text);
    let Some(layers) = layers.checked_sub(1).filter(|_| text.len() >= BASE64_RUN_MIN) else { return };
    if let Some(decoded) = decode(text) {
        return visit_layers(&decoded, layers, visit);
    }
    for run in long_runs(text.as_bytes()).filter(|run| run.len() < text.len()) {
        if let Some(decoded) = decode_run(run) {
            visit_layers(&decoded, layers, visit);
        }
    }
}

/// Returns the runs of at least [`BASE64_RUN_MIN`] base64 characters. It skips most bytes of shorter ones.
fn long_runs(mut rest: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        while let Some(other) = rest.get(..BASE64_RUN_MIN)?.iter().rposition(|byte| !is_base64(*byte)) {
            rest = rest.get(other + 1..)?;
        }
        let (run, after) = rest.split_at(rest.iter().position(|byte| !is_base64(*byte)).unwrap_or(rest.len()));
        rest = after;
        Some(run)
    })
}

/// Returns false if `encoded` starts with base64 characters that cannot be the start of a text.
fn may_encode_text(encoded: &[u8]) -> bool {
    let Some(start) = encoded.first_chunk::<PROBE_CHARS>().filter(|start| start.iter().copied().all(is_base64)) else {
        return true;
    };
    let mut decoded = [0; PROBE_CHARS / 4 * 3];
    STANDARD_NO_PAD.decode_slice(start, &mut decoded).is_err()
        // An error without a length is a character that continues after the probe.
        || std::str::from_utf8(&decoded).err().is_none_or(|error| error.error_len().is_none())
}

/// Returns the text that a whole string encodes. The string may be wrapped into lines, as Kustomize and `base64` wrap it.
pub(super) fn decode(text: &str) -> Option<String> {
    let text = text.trim_ascii().trim_end_matches(['=', '\n', '\r']);
    if !may_encode_text(text.as_bytes()) || !text.bytes().all(|byte| is_base64(byte) || matches!(byte, b'\n' | b'\r')) {
        return None;
    }
    decode_run(&text.bytes().filter(|byte| is_base64(*byte)).collect::<Vec<u8>>())
}

fn decode_run(run: &[u8]) -> Option<String> {
    if !may_encode_text(run) {
        return None;
    }
    String::from_utf8(STANDARD_NO_PAD.decode(run).ok()?).ok()
}

const fn is_base64(byte: u8) -> bool {
    matches!(byte, b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/')
}

/// Returns the text after each occurrence of `start`, up to the next one. A string without the character `rare`, which `start`
/// contains, is not searched: preparing a search takes longer than scanning a typical value.
fn after_each<'t>(text: &'t str, start: &'static str, rare: char) -> impl Iterator<Item = &'t str> {
    let may_contain = text.len() > start.len() && text.contains(rare);
    may_contain.then(|| text.split(start).skip(1)).into_iter().flatten()
}

/// Returns the values in a string that SOPS has encrypted. Prose that abbreviates one, as in `ENC[AES256_GCM,data:...]`, has none.
pub(super) fn ciphertexts(text: &str) -> impl Iterator<Item = &str> {
    after_each(text, CIPHERTEXT_START, '[').filter_map(|rest| {
        let is_inside = |byte: &u8| is_base64(*byte) || matches!(byte, b'=' | b',' | b':' | b'-' | b'_');
        let (inside, after) = rest.split_at_checked(rest.bytes().take_while(is_inside).count())?;
        after.starts_with(']').then_some(inside)
    })
}

/// Returns whether a string contains `<path:PATH#KEY>`.
pub(super) fn has_path_placeholder(text: &str) -> bool {
    after_each(text, PLACEHOLDER_START, '<').any(|rest| {
        let parts = bracketed(rest).and_then(|inside| inside.split_once('#'));
        parts.is_some_and(|(path, key)| !path.is_empty() && !key.is_empty())
    })
}

/// Returns whether a string contains `<KEY>`, which is a placeholder in a resource that has the plugin's path annotation.
pub(super) fn has_key_placeholder(text: &str) -> bool {
    text.split('<').skip(1).any(|rest| bracketed(rest).is_some_and(|key| !key.is_empty()))
}

/// Returns the text before the closing bracket, if that is on the same line.
fn bracketed(rest: &str) -> Option<&str> {
    rest.split_once('>').map(|(inside, _)| inside).filter(|inside| !inside.contains('\n'))
}

#[cfg(test)]
mod tests {
    use base64::engine::general_purpose::STANDARD;
    use proptest::prelude::*;

    use super::*;

    /// Collects the texts of [`visit_decoded`] without any shortcut.
    fn decode_plainly(text: &str, layers: usize, found: &mut Vec<String>) {
        found.push(text.to_owned());
        if layers == 0 || text.len() < BASE64_RUN_MIN {
            return;
        }
        let decode = |run: &[u8]| String::from_utf8(STANDARD_NO_PAD.decode(run).ok()?).ok();
        let whole = text.trim_ascii().trim_end_matches(['=', '\n', '\r']).replace(['\n', '\r'], "");
        if let Some(decoded) = decode(whole.as_bytes()) {
            return decode_plainly(&decoded, layers - 1, found);
        }
        let runs = text.as_bytes().split(|byte| !is_base64(*byte));
        for decoded in runs.filter(|run| run.len() >= BASE64_RUN_MIN && run.len() < text.len()).filter_map(decode) {
            decode_plainly(&decoded, layers - 1, found);
        }
    }

    fn text() -> impl Strategy<Value = String> {
        let marker =
            prop::sample::select(vec!["ENC[AES256_GCM,data:a]", CIPHERTEXT_START, "<path:a#b>", PLACEHOLDER_START]);
        let part = prop_oneof![marker.prop_map(str::to_owned), "[aYx0é€]{0,16}", "[ \n=:]"];
        part.prop_recursive(3, 16, 4, |inner| {
            (prop::collection::vec(inner, 1..4), any::<bool>()).prop_map(|(parts, is_encoded): (Vec<String>, bool)| {
                if is_encoded { STANDARD.encode(parts.concat()) } else { parts.concat() }
            })
        })
    }

    proptest! {
        #[test]
        fn no_shortcut_changes_what_is_found(text in text()) {
            let (mut found, mut expected) = (Vec::new(), Vec::new());
            visit_decoded(&text, &mut |text| found.push(text.to_owned()));
            decode_plainly(&text, BASE64_LAYERS_MAX, &mut expected);
            prop_assert_eq!(&found, &expected);
            for text in &found {
                prop_assert!(!text.contains("ENC[AES256_GCM,data:a]") || ciphertexts(text).next().is_some());
                prop_assert!(!text.contains("<path:a#b>") || has_path_placeholder(text));
            }
        }
    }
}
