-- Moves ready jobs to the range of their priority. Uses the primary key.
UPDATE {prefix}_jobs FORCE INDEX (PRIMARY) SET visible_after = visible_after - {offset}
WHERE seq IN ({seqs}) AND visible_after <= {now} {normal};
