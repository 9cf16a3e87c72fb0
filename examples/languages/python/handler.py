"""Runs the jobs that goqueue forwards: computes the checksums of files."""

import hashlib
import json
import os
import time
from pathlib import Path
from threading import Thread
from typing import Any
from urllib.error import HTTPError
from urllib.request import Request, urlopen

from flask import Flask, request
from flask.typing import ResponseReturnValue
from standardwebhooks.webhooks import Webhook, WebhookVerificationError

FILES = Path(os.environ.get("FILES", "../sample"))
WEBHOOK = Webhook(Path(os.environ.get("SECRET_FILE", "secret")).read_text().strip())

app = Flask(__name__)


@app.post("/jobs")
def run_job() -> ResponseReturnValue:
    try:
        job = WEBHOOK.verify(request.get_data(), dict(request.headers))
    except WebhookVerificationError:
        return "invalid signature", 401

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
    try:
        result: dict[str, Any] = {"output": checksum(job["payload"])}
    except FileNotFoundError:
        result = {"error": "no such file", "permanent": True}
    except OSError as error:
        result = {"error": str(error)}
    call_back(job["callback"], result)


def call_back(url: str, result: dict[str, Any]) -> None:
    """Posts a result, again and again while goqueue or its backend is down."""
    post = Request(url, json.dumps(result).encode(), {"Content-Type": "application/json"})
    for _ in range(600):
        try:
            with urlopen(post, timeout=30):
                return
        except OSError as error:
            app.logger.warning("callback failed: %s", error)
            if isinstance(error, HTTPError) and error.code < 500:
                return
        time.sleep(1)


if __name__ == "__main__":
    app.run(port=int(os.environ.get("PORT", "9000")))
