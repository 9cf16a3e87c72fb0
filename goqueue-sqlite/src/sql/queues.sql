SELECT queue FROM goqueue_queues ORDER BY queue
