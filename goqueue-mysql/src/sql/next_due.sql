-- Returns the time until the first job of a queue becomes visible, in milliseconds, or null. The server reads the first
-- entry of the queue's part of `ready` while it plans, which takes less time than a scan with a limit.
SELECT MIN(visible_after) - {now} AS due_in FROM {prefix}_jobs FORCE INDEX (ready) WHERE queue = {queue};
