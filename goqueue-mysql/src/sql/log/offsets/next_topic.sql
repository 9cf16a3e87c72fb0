-- Returns the topic after this one. One lookup in the primary key.
SELECT topic FROM {prefix}_queue_offsets FORCE INDEX (PRIMARY) WHERE topic > {topic} ORDER BY topic LIMIT 1;
