"""Runs the jobs that goqueue forwards: computes and compares the checksums of files."""

import hashlib
import json
import os
import time
from contextlib import suppress
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from flask import Flask, request
from flask.typing import ResponseReturnValue
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

FILES = Path(os.environ.get("FILES", "../sample"))
# While a key is replaced, the file has two.
LINES = Path(os.environ.get("SECRET_FILE", "secret")).read_text().splitlines()
WEBHOOKS = [Webhook(key) for line in LINES if (key := line.strip()) and not key.startswith("#")]

app = Flask(__name__)


def is_signed() -> bool:
    for webhook in WEBHOOKS:
        with suppress(WebhookVerificationError):
            return bool(webhook.verify(request.get_data(), dict(request.headers)))
    return False


@app.post("/jobs")
def run_job() -> ResponseReturnValue:
    if not is_signed():
        return "invalid signature", 401

    job = request.get_json()
    if job["name"] == "file.compare":
        outputs = job["workflow"]["outputs"]
        return {"same": outputs["first"]["sha256"] == outputs["second"]["sha256"]}
    if job["name"] == "file.checksum_later":
        Thread(target=run_later, args=[job], daemon=True).start()
        return "", 202
    try:
        return checksum(job["payload"])
    except FileNotFoundError:
        # 422 is permanent. Any other exception becomes a 500, and goqueue retries the job.
        return "no such file", 422


def checksum(payload: dict[str, Any]) -> dict[str, Any]:
    content = (FILES / Path(payload["file"]).name).read_bytes()
    return {"id": payload["id"], "sha256": hashlib.sha256(content).hexdigest()}


def run_later(job: dict[str, Any]) -> None:
    """Takes as many seconds as the payload says, and stops when goqueue no longer wants the job."""
    total = job["payload"].get("seconds", 0)
    for done in range(total):
        progress = {"done": done, "total": total, "text": "reading"}
        if not call_back(job["callback"], {"progress": progress}):
            return
        time.sleep(1)
    try:
        result: dict[str, Any] = {"output": checksum(job["payload"])}
    except FileNotFoundError:
        result = {"error": "no such file", "permanent": True}
    except OSError as error:
        result = {"error": str(error)}
    call_back(job["callback"], result)


def call_back(url: str, report: dict[str, Any]) -> bool:
    """Posts to a callback, again and again while goqueue or its backend is down."""
    post = Request(url, json.dumps(report).encode(), {"Content-Type": "application/json"})
    for _ in range(600):
        try:
            with urlopen(post, timeout=30):
                return True
        except OSError as error:
            app.logger.warning("callback failed: %s", error)
            if isinstance(error, HTTPError) and error.code < 500:
                return False
        time.sleep(1)
    return False


if __name__ == "__main__":
    app.run(os.environ.get("HOST", "127.0.0.1"), int(os.environ.get("PORT", "9000")))
