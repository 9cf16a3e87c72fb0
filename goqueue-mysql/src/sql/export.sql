-- Returns jobs. Uses the primary key.
SELECT seq, id, ordering_key, unique_key, body, attempt, lost, last_error, leased,
    IF(visible_after < {held_from}, visible_after, visible_after - {held}) - {now} AS due_in
FROM {prefix}_jobs FORCE INDEX (PRIMARY) WHERE seq IN ({seqs});
