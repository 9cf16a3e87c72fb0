-- Returns the number of the newest job. Reads the last entry of the primary key.
SELECT seq FROM {prefix}_jobs ORDER BY seq DESC LIMIT 1;
