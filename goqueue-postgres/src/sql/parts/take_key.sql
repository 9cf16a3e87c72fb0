-- The first job of a free ordering key takes it in the claim, which saves it take_keys.sql and a second update.
has_key = has_key OR ordering_key IS NOT NULL AND seq = {first_of_key},
