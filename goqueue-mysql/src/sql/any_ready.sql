-- Returns a ready job of a priority. Reads one entry of `ready`.
SELECT seq FROM {prefix}_jobs FORCE INDEX (ready) WHERE queue = {queue} AND visible_after <= {now} {range} LIMIT 1;
