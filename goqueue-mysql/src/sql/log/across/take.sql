-- Fetches open messages again. Uses the primary key.
UPDATE {prefix}_queue_delivery_state FORCE INDEX (PRIMARY)
SET kind = 1, attempt = attempt + 1 - (unconfirmed <=> receipt), timeouts = timeouts + (receipt <> 0),
    receipt = {receipt}, unconfirmed = {receipt}, visible_after = {now} + {visibility}
WHERE topic = {topic} AND consumer_group = {group} AND ({ranges});
