//! The settings of Pod terminals in `argocd-cm`.

use windlass_formats::json;
use windlass_hub_core::state::State;
use windlass_protocol::terminal::SHELLS_MAX;

use super::settings_key;

/// The key that enables terminals.
pub const ENABLED_SETTING: &str = "exec.enabled";
/// The key with the comma-separated shells that a terminal may run.
pub const SHELLS_SETTING: &str = "exec.shells";
/// The shells that Argo CD tries by default.
const DEFAULT_SHELLS: [&str; 4] = ["bash", "sh", "powershell", "cmd"];

/// The reason why the settings do not allow a terminal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TerminalDenied {
    #[error("terminals are disabled: set {ENABLED_SETTING} to \"true\" in the ConfigMap argocd-cm")]
    Disabled,
    #[error("{SHELLS_SETTING} in the ConfigMap argocd-cm lists more than {SHELLS_MAX} shells: remove some")]
    TooManyShells,
    #[error("the shell {0:?} is not allowed: choose one that {SHELLS_SETTING} in the ConfigMap argocd-cm lists")]
    ShellNotAllowed(String),
}

/// Returns whether `argocd-cm` enables terminals.
#[must_use]
pub fn is_enabled(state: &State) -> bool {
    shells(state, None) != Err(TerminalDenied::Disabled)
}

/// Returns the shells that a new terminal tries, in order. With `requested`, it tries only that shell.
///
/// # Errors
/// Fails if the settings allow no such terminal.
pub fn shells(state: &State, requested: Option<&str>) -> Result<Vec<String>, TerminalDenied> {
    let settings = state.object(&settings_key(state)).map(|record| record.value()).unwrap_or_default();
    if json::text(&settings, &["data", ENABLED_SETTING]) != "true" {
        return Err(TerminalDenied::Disabled);
    }
    select_shells(json::text(&settings, &["data", SHELLS_SETTING]), requested)
}

fn select_shells(setting: &str, requested: Option<&str>) -> Result<Vec<String>, TerminalDenied> {
    let listed: Vec<&str> = setting.split(',').map(str::trim).filter(|shell| !shell.is_empty()).collect();
    let allowed = if listed.is_empty() { DEFAULT_SHELLS.to_vec() } else { listed };
    match requested {
        _ if allowed.len() > SHELLS_MAX => Err(TerminalDenied::TooManyShells),
        Some(shell) if allowed.contains(&shell) => Ok(vec![shell.to_owned()]),
        Some(shell) => Err(TerminalDenied::ShellNotAllowed(shell.to_owned())),
        None => Ok(allowed.into_iter().map(str::to_owned).collect()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_shells_are_tried() {
        assert_eq!(select_shells(" ", None).unwrap(), DEFAULT_SHELLS);
        assert_eq!(select_shells("zsh, ash,", None).unwrap(), ["zsh", "ash"]);
        assert_eq!(select_shells("zsh, ash", Some("ash")).unwrap(), ["ash"]);
        assert_eq!(select_shells("zsh", Some("sh")), Err(TerminalDenied::ShellNotAllowed("sh".to_owned())));
        assert_eq!(select_shells(&"sh,".repeat(SHELLS_MAX + 1), None), Err(TerminalDenied::TooManyShells));
    }
}
