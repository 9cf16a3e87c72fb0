-- Makes scheduled jobs due. Blocked ones stay blocked. Uses the primary key.
UPDATE {prefix}_jobs SET visible_after = {now} + IF(visible_after < {held_from}, 0, {held})
WHERE seq IN ({seqs}) AND leased = 0 AND visible_after > {now} + IF(visible_after < {held_from}, 0, {held});
