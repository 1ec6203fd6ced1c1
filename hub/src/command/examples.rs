//! The "Examples:" sections in the help of `windlass-hub`, one per command.

pub(super) const ROOT: &str = "\
Examples:
  # Create a hub cluster, then start its first hub
  windlass-hub init --data /var/lib/windlass --advertise hub1.example.com:7443
  windlass-hub serve --data /var/lib/windlass --advertise hub1.example.com:7443";

pub(super) const INIT: &str = "\
Examples:
  # Create a hub cluster that agents and users reach at hub1.example.com
  windlass-hub init --data /var/lib/windlass --advertise hub1.example.com:7443

  # Keep the operator key outside the data directory
  windlass-hub init --data /var/lib/windlass --operator-key-file /etc/windlass/operator.key";

pub(super) const SERVE: &str = "\
Examples:
  # Start a hub with the settings from a configuration file
  windlass-hub serve --config /etc/windlass/hub.toml

  # Add a hub to an existing hub cluster, using a copy of its operator key
  windlass-hub serve --data /var/lib/windlass --advertise hub2.example.com:7443 \\
    --operator-key-file /etc/windlass/operator.key --join hub1.example.com:7444 --token TOKEN";

pub(super) const TOKEN: &str = "\
Examples:
  # Create a join token that expires in ten minutes
  windlass-hub token --data /var/lib/windlass --expires 600";

pub(super) const RECOVER: &str = "\
Examples:
  # Show this hub's last write, check the other hubs, and print the code
  windlass-hub recover --config /etc/windlass/hub.toml

  # Recover the stopped hub
  windlass-hub recover --config /etc/windlass/hub.toml --confirm 5f1c0e6a9b7d4c2e8a3f6b1d0c9e7a42/2";

pub(super) const RESTORE: &str = "\
Examples:
  # Restore a backup file
  windlass-hub restore --data /var/lib/windlass --operator-key-file operator.key \\
    --backup /backups/20260101-030000.windlass-backup

  # Restore from S3 and replace the admin token
  windlass-hub restore --config /etc/windlass/hub.toml --new-admin-token \\
    --backup s3://backups/windlass/20260101-030000.windlass-backup";

pub(super) const VERIFY_BACKUP: &str = "\
Examples:
  # Verify a backup file without restoring it
  windlass-hub verify-backup --operator-key-file /etc/windlass/operator.key \\
    --backup /backups/20260101-030000.windlass-backup";

#[cfg(test)]
mod tests {
    use clap::{Command, CommandFactory as _};

    use crate::command::Cli;

    /// Returns the command lines in a command's "Examples:" section, with continuation lines joined.
    fn examples(command: &Command) -> Vec<String> {
        let help = command.get_after_help().map(ToString::to_string).unwrap_or_default().replace("\\\n", "");
        let section = help.strip_prefix("Examples:\n").unwrap_or_default();
        let lines = section.lines().map(str::trim);
        lines.filter(|line| !line.is_empty() && !line.starts_with('#')).map(str::to_owned).collect()
    }

    #[test]
    fn every_command_has_a_one_line_summary_and_an_example() {
        let root = Cli::command();
        for command in root.get_subcommands().chain([&root]) {
            let summary = command.get_about().map(ToString::to_string).unwrap_or_default();
            assert!((1..=100).contains(&summary.len()) && !summary.contains('\n'), "{command}: {summary:?}");
            assert!(!examples(command).is_empty(), "{command} has no example");
        }
    }

    #[test]
    fn every_example_parses_and_runs_its_own_command() {
        let root = Cli::command();
        for command in root.get_subcommands().chain([&root]) {
            for example in examples(command) {
                assert!(example.starts_with("windlass-hub "), "{example}");
                let parsed = Cli::command().try_get_matches_from(example.split_whitespace());
                let matches = parsed.unwrap_or_else(|error| panic!("{example}: {error}"));
                if !command.has_subcommands() {
                    assert_eq!(matches.subcommand_name(), Some(command.get_name()), "{example}");
                }
            }
        }
    }
}
