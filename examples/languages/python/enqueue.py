"""Enqueues a job through `goqueue serve`, waits for its end, and prints its output."""

import argparse
import json
import sys
from typing import Any
from urllib.request import Request, urlopen

HOUR_MS = 3_600_000


def enqueue(jobs_url: str, name: str, payload: dict[str, Any]) -> str:
    """Returns the id of the new job. `tracked_ms` keeps its output."""
    job = {"name": name, "payload": payload, "tracked_ms": HOUR_MS}
    post = Request(jobs_url, json.dumps(job).encode(), {"Content-Type": "application/json"})
    with urlopen(post, timeout=60) as reply:
        return str(json.load(reply)["id"])


def last_event(events_url: str) -> dict[str, Any]:
    """Reads server-sent events until the stream ends, which it does with the job."""
    event: dict[str, Any] = {}
    with urlopen(events_url) as stream:
        for line in stream:
            if line.startswith(b"data:"):
                event = json.loads(line.removeprefix(b"data:"))
    return event


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", help="the name of a file in examples/sample")
    parser.add_argument("--later", action="store_true", help="get the result by a callback")
    parser.add_argument("--server", default="http://127.0.0.1:8080")
    args = parser.parse_args()

    jobs_url = f"{args.server}/v1/queues/files/jobs"
    name = "file.checksum_later" if args.later else "file.checksum"
    # JavaScript's own numbers would round this id.
    job_id = enqueue(jobs_url, name, {"id": 2**53 + 1, "file": args.file})
    event = last_event(f"{jobs_url}/{job_id}/events")
    if event.get("status") != "done":
        sys.exit(f"job {job_id} has not succeeded: {json.dumps(event)}")
    print(json.dumps(event["output"]))


if __name__ == "__main__":
    main()
