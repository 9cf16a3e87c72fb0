-- Makes those of these jobs due that are scheduled and still have a place. Uses the primary keys.
UPDATE {prefix}_jobs job FORCE INDEX (PRIMARY) SET visible_after = {now}
WHERE seq IN ({seqs}) AND leased = 0 AND visible_after > {now} AND visible_after < {held_from}
    AND (SELECT has_place FROM {prefix}_group_jobs joined WHERE joined.seq = job.seq) = 1;
