//! Validates Kubernetes object names, and normalizes strings into names as Argo CD does.

/// The maximum length of a Kubernetes object name (an RFC 1123 subdomain).
const NAME_BYTES_MAX: usize = 253;

/// Converts a string to a valid name, like Argo CD's `normalize` (`utils.SanitizeName`).
///
/// It lowercases the string, replaces invalid characters with `-`, truncates it to 253 characters and trims `-` and `.`
/// from both ends.
#[must_use]
pub fn normalize(text: &str) -> String {
    let replace = |c: char| if matches!(c, 'a'..='z' | '0'..='9' | '-' | '.') { c } else { '-' };
    // Every character is now one byte, so counting characters counts bytes.
    let name: String = text.to_lowercase().chars().map(replace).take(NAME_BYTES_MAX).collect();
    name.trim_matches(['-', '.']).to_owned()
}

/// Checks that `name` is a valid object name, and returns Kubernetes' error message if it is not.
pub(super) fn check_name(name: &str) -> Result<(), String> {
    if name.is_empty() {
        return Err("Required value: name is required".to_owned());
    }
    if name.len() > NAME_BYTES_MAX {
        return Err(format!("Invalid value: {name:?}: must be no more than {NAME_BYTES_MAX} characters"));
    }
    let is_alphanumeric = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    let is_label = |label: &str| {
        label.chars().all(|c| is_alphanumeric(c) || c == '-')
            && label.starts_with(is_alphanumeric)
            && label.ends_with(is_alphanumeric)
    };
    if name.split('.').all(is_label) {
        return Ok(());
    }
    let hint =
        if name.contains("{{") { " (the name refers to a parameter that the generator does not provide)" } else { "" };
    Err(format!(
        "Invalid value: {name:?}: a lowercase RFC 1123 subdomain must consist of lower case alphanumeric characters, '-' or '.', \
         and must start and end with an alphanumeric character{hint}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_normalized_as_argo_does() {
        assert_eq!(normalize("My_App/Name."), "my-app-name");
        assert_eq!(normalize("."), "");
        assert_eq!(normalize("Ünïq"), "n-q");
        assert_eq!(normalize(&"a".repeat(300)).len(), 253);
    }

    #[test]
    fn invalid_names_are_rejected_with_a_hint_for_unknown_parameters() {
        assert_eq!(check_name("a-1.b"), Ok(()));
        for bad in ["", "A", "a_b", "-a", "a.", "a..b", &"a".repeat(254)] {
            assert!(check_name(bad).is_err(), "{bad}");
        }
        assert!(check_name("app-{{x}}").unwrap_err().contains("parameter"));
    }
}
