# error: backup.schedule needs a destination
backup: {schedule: 0 3 * * *}
