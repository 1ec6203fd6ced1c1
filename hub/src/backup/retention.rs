//! Decides which scheduled backups are kept, and which of their names the schedule remembers.

use std::collections::BTreeSet;

use windlass_model::backup::is_file_name;

use super::BackupError;

/// The number of scheduled backup names to remember, as a multiple of `backup.keep`. Each of up to seven hubs may have
/// its own directory. A backup whose name is forgotten is never deleted.
const TRACKED_NAMES_FACTOR: usize = 7;
/// The number of additional names to remember, for incomplete backups and for backups that could not be deleted.
const EXTRA_NAMES_MAX: usize = 1_000;

/// The result of deleting old backups.
#[derive(Debug, Default)]
pub(super) struct Pruned {
    /// The backups that retention keeps, newest first.
    pub(super) kept: Vec<String>,
    /// The backups that should have been deleted, but may still exist.
    pub(super) undeleted: Vec<String>,
    /// The first failure.
    pub(super) error: Option<BackupError>,
}

impl Pruned {
    /// Returns the result for a destination that cannot be listed, where any backup in `own` may still exist.
    pub(super) fn unlisted(own: &BTreeSet<String>, keep: usize, latest: &str, error: BackupError) -> Self {
        let (kept, undeleted) = split(own.iter().cloned().collect(), keep, latest);
        Self { kept, undeleted, error: Some(error) }
    }

    /// Adds the result of another destination. The kept backups are those of the last destination.
    pub(super) fn merge(&mut self, other: Self) {
        self.kept = other.kept;
        self.undeleted.extend(other.undeleted);
        self.error = self.error.take().or(other.error);
    }
}

/// Splits backups into those to keep and those to delete, both newest first. A backup is deleted only when `keep`
/// complete backups are newer, so an incomplete backup displaces none.
///
/// `latest` is the backup that was just created. A name that sorts after it comes from a clock that was ahead, and is
/// treated as the oldest.
pub(super) fn split(mut names: Vec<String>, keep: usize, latest: &str) -> (Vec<String>, Vec<String>) {
    names.sort_unstable_by(|left, right| (right.as_str() <= latest, right).cmp(&(left.as_str() <= latest, left)));
    let oldest_kept = names.iter().enumerate().filter(|(_, name)| is_file_name(name)).nth(keep.saturating_sub(1));
    let count = oldest_kept.map_or(names.len(), |(index, _)| index + 1);
    let expired = names.split_off(count);
    (names, expired)
}

/// Returns the names to remember after pruning: the newest ones, and all that a later run still has to delete.
pub(super) fn names_to_track(made: BTreeSet<String>, keep: usize, latest: &str, pruned: &Pruned) -> BTreeSet<String> {
    let (newest, _) = split(made.into_iter().collect(), keep.saturating_mul(TRACKED_NAMES_FACTOR), latest);
    newest.into_iter().chain(pruned.kept.iter().chain(&pruned.undeleted).cloned()).collect()
}

/// Returns the maximum number of names that the status stores.
pub(super) const fn tracked_names_max(keep: usize) -> usize {
    keep.saturating_mul(TRACKED_NAMES_FACTOR).saturating_add(EXTRA_NAMES_MAX)
}

#[cfg(test)]
mod tests {
    use windlass_model::backup::INCOMPLETE_SUFFIX;

    use super::*;

    fn name(day: usize) -> String {
        format!("202601{day:02}-000000.windlass-backup")
    }

    #[test]
    fn incomplete_backups_displace_no_backup() {
        let incomplete = |day| name(day) + INCOMPLETE_SUFFIX;
        let names = vec![incomplete(1), name(2), name(3), incomplete(4), incomplete(5), name(6), incomplete(7)];
        assert_eq!(split(names.clone(), 2, &name(8)).1, [name(2), incomplete(1)]);
        assert_eq!(split(names.clone(), 3, &name(8)).1, [incomplete(1)]);
        assert_eq!(split(names, 4, &name(8)).1, [""; 0]);
    }

    #[test]
    fn a_backup_with_a_future_date_displaces_no_backup() {
        let names = [1, 2, 3, 30, 31].map(name).to_vec();
        assert_eq!(split(names.clone(), 1, &name(3)).0, [name(3)]);
        assert_eq!(split(names, 4, &name(3)), ([3, 2, 1, 31].map(name).to_vec(), vec![name(30)]));
    }

    #[test]
    fn a_locked_backup_is_remembered_until_it_is_deleted() {
        let pruned = Pruned { kept: vec![name(20)], undeleted: vec![name(2)], error: None };
        let tracked = names_to_track((1..=20).map(name).collect(), 1, &name(20), &pruned);
        assert_eq!(tracked, [2, 14, 15, 16, 17, 18, 19, 20].map(name).into());
    }
}
