-- The settings of the driver's sessions, whatever the defaults of the server and the account: each statement means
-- the same, returns all its rows, commits unless a transaction is open, and locks only the rows that it names.
-- The driver limits the time of its calls by itself.
-- MariaDB would turn a list of 1,000 values or more into a join. It may then scan the table for that statement, and wait
-- for the uncommitted job of an open transaction. From version 11, it would also scan a table if a list names most of its rows.
SET SESSION sql_mode = 'STRICT_TRANS_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1, completion_type = 0,
    sql_safe_updates = 0, sql_select_limit = 18446744073709551615, sql_big_selects = 1,
    sql_auto_is_null = 0, unique_checks = 1, optimizer_switch = 'derived_merge=on'
    /*M! , max_statement_time = 0, in_predicate_conversion_threshold = 0 */
    /*M!110002 , optimizer_scan_setup_cost = 100000000 */
    /*!80000 , max_execution_time = 0 */;
SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED
