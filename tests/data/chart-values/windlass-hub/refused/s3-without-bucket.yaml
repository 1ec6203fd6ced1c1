# error: Set backup.s3.bucket
backup: {schedule: 0 3 * * *, existingClaim: backups, s3: {prefix: hubs}}
