SELECT * FROM {prefix}_finished FORCE INDEX (by_id) WHERE id = {id} ORDER BY seq DESC LIMIT {limit};
