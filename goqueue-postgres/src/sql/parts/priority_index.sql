goqueue_jobs ((queue || ''), (visible_after AT TIME ZONE 'UTC')) WHERE {has_priority}
