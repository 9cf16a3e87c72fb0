(SELECT {lacks_text} FROM goqueue_jobs WHERE seq = blocked.seq)
