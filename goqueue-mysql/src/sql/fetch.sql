-- Returns the bodies that scan.sql has left out. Uses the primary key.
SELECT seq, body FROM {prefix}_jobs WHERE seq IN ({seqs});
