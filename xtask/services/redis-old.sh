exec "$GOQUEUE_TEST_REDIS_SERVER" --port "$port" --bind 127.0.0.1 --save '' --appendonly yes
