"""Counts the words of a page for the job `page.count`. Needs only the standard library."""

import base64
import hmac
import json
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

KEY = base64.b64decode(Path("signing.key").read_text())


class Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        body = self.rfile.read(int(self.headers["content-length"]))
        if not self.is_signed(body):
            self.send_error(401)
            return
        words = len(json.loads(body)["payload"]["text"].split())
        output = json.dumps(words).encode()
        self.send_response(200)
        self.send_header("content-type", "application/json")
        self.send_header("content-length", str(len(output)))
        self.end_headers()
        self.wfile.write(output)

    # The package `standardwebhooks` does this in one call.
    def is_signed(self, body: bytes) -> bool:
        sent = self.headers.get("webhook-timestamp", "0")
        message = f"{self.headers['webhook-id']}.{sent}.".encode() + body
        expected = b"v1," + base64.b64encode(hmac.digest(KEY, message, "sha256"))
        given = self.headers.get("webhook-signature", "").encode().split()
        is_valid = any(hmac.compare_digest(one, expected) for one in given)
        return is_valid and abs(time.time() - int(sent)) < 300


server = ThreadingHTTPServer(("127.0.0.1", int(sys.argv[1])), Handler)
print(f"listening on http://127.0.0.1:{server.server_port}", flush=True)
server.serve_forever()
