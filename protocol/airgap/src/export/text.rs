//! The frame of an export's text files: a line with the format version, the body, and a line with a checksum.
//!
//! The checksum distinguishes a damaged file from one that is foreign or was changed on purpose.

use serde_json::Value;
use windlass_model::ids::Digest;

use super::Refusal;

const HEADER: &str = "windlass export ";
/// The format version. It changes only if older agents would misread an export; they ignore new JSON fields.
pub const FORMAT_VERSION: u32 = 1;
const CHECKSUM: &str = "\nchecksum: ";

/// The key in the facts of a report that lists the format versions which the agent reads.
pub const FORMATS_FACT: &str = "exportFormats";

/// Returns whether the agent with these facts reads [`FORMAT_VERSION`]. An agent that lists no versions reads version 1.
#[must_use]
pub fn reads_format(facts: &Value) -> bool {
    let first = [Value::from(1)];
    let listed = facts.get(FORMATS_FACT).and_then(Value::as_array).map_or(first.as_slice(), Vec::as_slice);
    listed.contains(&Value::from(FORMAT_VERSION))
}

/// Returns the text of a file with this body.
pub(super) fn wrap(body: &str) -> String {
    let checked = format!("{HEADER}{FORMAT_VERSION}\n{body}");
    format!("{checked}{CHECKSUM}{}\n", Digest::of(checked.as_bytes()))
}

/// Returns the body of a file from [`wrap`]. Errors refer to the file as `item`.
pub(super) fn body<'a>(item: &str, text: &'a str) -> Result<&'a str, Refusal> {
    let (checked, checksum) =
        text.rsplit_once(CHECKSUM).ok_or_else(|| Refusal::damaged(item, "its last line is missing"))?;
    if checksum.trim_end() != Digest::of(checked.as_bytes()).to_string() {
        return Err(Refusal::damaged(item, "its checksum does not match"));
    }
    let (header, body) = checked.split_once('\n').unwrap_or_default();
    match header.strip_prefix(HEADER).and_then(|version| version.parse::<u32>().ok()) {
        Some(FORMAT_VERSION) => Ok(body),
        Some(version) => Err(Refusal::Unsupported { version }),
        None => Err(Refusal::damaged(item, "its first line does not state the format")),
    }
}
