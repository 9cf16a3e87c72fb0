-- Gives a leased job another body, and counts this delivery as its first. Uses the primary key.
UPDATE {prefix}_jobs SET `body` = ?, attempt = 1, lost = 0, last_error = NULL
WHERE seq = ? AND leased = 1 AND token = ? AND id = ?;
