-- Gives places to blocked jobs. Uses the primary keys.
UPDATE {prefix}_group_jobs SET has_place = 1 WHERE seq IN ({seqs});
UPDATE {prefix}_jobs SET visible_after = {visible_after} WHERE seq IN ({seqs}) AND visible_after >= {held_from};
