-- Records the last migration that cannot be repeated, for tables whose version was lost.
INSERT INTO goqueue_schema (version, compatible_with)
VALUES (CASE WHEN to_regclass('goqueue_records') IS NULL THEN 1 ELSE 2 END, 1)
