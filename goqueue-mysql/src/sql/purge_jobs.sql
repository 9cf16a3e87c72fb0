-- Deletes locked jobs. Uses the primary key, which only this form of DELETE can demand. Without that, and without a column
-- beside the key in the condition, the server scans a small table and waits for the rows of open transactions.
DELETE job FROM {prefix}_jobs job FORCE INDEX (PRIMARY) WHERE seq IN ({seqs}) AND queue = {queue};
