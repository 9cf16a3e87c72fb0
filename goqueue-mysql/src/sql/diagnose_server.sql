-- Returns the server's settings as text. Unknown variables are omitted.
SHOW VARIABLES WHERE Variable_name IN (
    'version', 'read_only', 'log_bin', 'binlog_format',
    'system_time_zone', 'max_allowed_packet', 'max_connections',
    'innodb_flush_log_at_trx_commit', 'transaction_read_only', 'tx_read_only',
    'innodb_read_only', 'wsrep_on', 'max_prepared_stmt_count'
);
-- The driver changes these for its sessions.
SHOW GLOBAL VARIABLES WHERE Variable_name IN ('transaction_isolation', 'tx_isolation', 'time_zone');
SHOW GLOBAL STATUS LIKE 'Prepared_stmt_count';
