# error: backup has a destination but no schedule
backup: {s3: {bucket: backups}}
