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
    let runs = text.as_bytes().split(|byte| !is_base64(*byte));
    for run in runs.filter(|run| run.len() >= BASE64_RUN_MIN && run.len() < text.len()) {
        if let Some(decoded) = decode_run(run) {
            visit_layers(&decoded, layers, visit);
        }
    }
}

/// Returns the text that a whole string encodes. The string may be wrapped into lines, as Kustomize and `base64` wrap it.
pub(super) fn decode(text: &str) -> Option<String> {
    let text = text.trim_ascii().trim_end_matches(['=', '\n', '\r']);
    if !text.bytes().all(|byte| is_base64(byte) || matches!(byte, b'\n' | b'\r')) {
        return None;
    }
    decode_run(&text.bytes().filter(|byte| is_base64(*byte)).collect::<Vec<u8>>())
}

fn decode_run(run: &[u8]) -> Option<String> {
    String::from_utf8(STANDARD_NO_PAD.decode(run).ok()?).ok()
}

const fn is_base64(byte: u8) -> bool {
    matches!(byte, b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'+' | b'/')
}

/// Returns the values in a string that SOPS has encrypted. Prose that abbreviates one, as in `ENC[AES256_GCM,data:...]`, has none.
pub(super) fn ciphertexts(text: &str) -> impl Iterator<Item = &str> {
    text.split(CIPHERTEXT_START).skip(1).filter_map(|rest| {
        let is_inside = |byte: &u8| is_base64(*byte) || matches!(byte, b'=' | b',' | b':' | b'-' | b'_');
        let (inside, after) = rest.split_at_checked(rest.bytes().take_while(is_inside).count())?;
        after.starts_with(']').then_some(inside)
    })
}

/// Returns whether a string contains `<path:PATH#KEY>`.
pub(super) fn has_path_placeholder(text: &str) -> bool {
    text.split(PLACEHOLDER_START).skip(1).any(|rest| {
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
