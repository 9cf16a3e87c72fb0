-- Notes that a queue has had a job with a priority. Uses the primary key.
INSERT IGNORE INTO {prefix}_records (kind, id, version, value, wakes_at, expires_at)
VALUES ('priorities', {queue}, 0, '{{}}', {never}, {never});
