"""Enqueues work through `goqueue serve`, waits for its end, and prints its output."""

import argparse
import json
import sys
from pathlib import Path
from typing import Any
from urllib.request import Request, urlopen

HOUR_MS = 3_600_000


def request(url: str, data: bytes | None = None) -> Request:
    token = Path("token").read_text().strip()
    headers = {"Authorization": f"Bearer {token}", "Content-Type": "application/json"}
    return Request(url, data, headers)


def call(url: str, body: dict[str, Any] | None = None) -> Any:  # noqa: ANN401
    data = None if body is None else json.dumps(body).encode()
    with urlopen(request(url, data), timeout=60) as reply:
        return json.load(reply)


def job(name: str, **payload: object) -> dict[str, Any]:
    """`tracked_ms` keeps the progress and the output."""
    return {"name": name, "queue": "files", "payload": payload, "tracked_ms": HOUR_MS}


def compare(api: str, first: str, second: str) -> str:
    """Starts a workflow, and returns the id of its last job."""
    jobs = [
        {"name": "first", "job": job("file.checksum", id=1, file=first)},
        {"name": "second", "job": job("file.checksum_later", id=2, file=second)},
        {"name": "compare", "job": job("file.compare"), "after": ["first", "second"]},
    ]
    workflow = call(f"{api}/workflows", {"name": "compare files", "jobs": jobs})
    return str(call(f"{api}/workflows/{workflow['id']}")["jobs"][-1]["id"])


def last_event(events_url: str) -> dict[str, Any]:
    """Reads server-sent events until the stream ends, which it does with the job."""
    event: dict[str, Any] = {}
    with urlopen(request(events_url)) as stream:
        for line in stream:
            if line.startswith(b"data:"):
                event = json.loads(line.removeprefix(b"data:"))
                if progress := event.get("progress"):
                    print("{text}: {done} of {total}".format(**progress), file=sys.stderr)
    return event


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("file", help="the name of a file in examples/sample")
    parser.add_argument("--later", action="store_true", help="get the result by a callback")
    parser.add_argument("--seconds", type=int, default=0, help="with --later: how long it takes")
    parser.add_argument("--compare", metavar="FILE", help="compare it with this file in a workflow")
    parser.add_argument("--server", default="http://127.0.0.1:8080")
    args = parser.parse_args()

    api = f"{args.server}/v1"
    if args.compare:
        job_id = compare(api, args.file, args.compare)
    else:
        name = "file.checksum_later" if args.later else "file.checksum"
        # JavaScript's own numbers would round this id.
        new = job(name, id=2**53 + 1, file=args.file, seconds=args.seconds)
        job_id = call(f"{api}/queues/files/jobs", new)["id"]
    event = last_event(f"{api}/queues/files/jobs/{job_id}/events")
    if event.get("status") != "done":
        sys.exit(f"job {job_id} has not succeeded: {json.dumps(event)}")
    print(json.dumps(event["output"]))


if __name__ == "__main__":
    main()
