-- The blocked jobs of a group, which are a range of `members`. A part of other statements.
{prefix}_group_jobs FORCE INDEX (members) WHERE queue = {queue} AND has_place = 0 AND group_id = {id}
