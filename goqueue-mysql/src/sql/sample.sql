-- Predicts the jobs of a queue by state from all rows below `low`, and from a sample of the others, each
-- of which stands for `weight`. Uses the primary key.
SELECT
    CASE
        WHEN IF(visible_after < {held_from}, visible_after, visible_after - {held}) <= {now} THEN 'ready'
        WHEN leased = 0 THEN 'scheduled'
        ELSE 'running'
    END AS state,
    CAST(SUM(IF(seq < {low}, 1, {weight})) AS UNSIGNED) AS jobs,
    CAST(SUM(seq >= {low}) AS UNSIGNED) AS hits
FROM {prefix}_jobs FORCE INDEX (PRIMARY)
WHERE (seq < {low} OR seq IN ({seqs})) AND queue = {queue}
GROUP BY state;
