-- Removes the marks of `take_keys.sql`. Uses the primary key.
UPDATE {prefix}_unique_keys SET hold_until = -1 - hold_until WHERE {keys};
