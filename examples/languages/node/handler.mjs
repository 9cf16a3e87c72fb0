// Runs the jobs that goqueue forwards: computes the checksums of files.

import { createHash } from "node:crypto";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { basename, join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
// `JSON.parse` would round integers above 2^53.
import { parse, stringify } from "lossless-json";
import { Webhook } from "standardwebhooks";

const { FILES = "../sample", SECRET_FILE = "secret" } = process.env;
const { HOST = "127.0.0.1", PORT = 9000 } = process.env;
const webhook = new Webhook((await readFile(SECRET_FILE, "utf8")).trim());

/** Returns the status and the body of the reply. */
async function runJob(request) {
  const body = await text(request);
  try {
    webhook.verify(body, request.headers);
  } catch {
    return [401, "invalid signature"];
  }

  const job = parse(body);
  if (job.name === "file.checksum_later") {
    resultOf(job).then((result) => callBack(job.callback, result));
    return [202, ""];
  }
  const { output, error, permanent } = await resultOf(job);
  // 422 is permanent. After a 500, goqueue retries the job.
  return output ? [200, stringify(output)] : [permanent ? 422 : 500, error];
}

async function resultOf({ payload }) {
  try {
    const content = await readFile(join(FILES, basename(payload.file)));
    const sha256 = createHash("sha256").update(content).digest("hex");
    return { output: { id: payload.id, sha256 } };
  } catch (error) {
    return error.code === "ENOENT"
      ? { error: "no such file", permanent: true }
      : { error: error.message };
  }
}

/** Posts a result, again and again while goqueue or its backend is down. */
async function callBack(url, result) {
  const headers = { "content-type": "application/json" };
  for (let tries = 0; tries < 600; tries++) {
    const post = fetch(url, { method: "POST", headers, body: stringify(result) });
    const reply = await post.catch((error) => error);
    if (!reply.ok) console.warn("callback failed:", reply.status ?? reply.message);
    if (reply.status < 500) return;
    await sleep(1000);
  }
}

createServer(async (request, response) => {
  const [status, body] = await runJob(request).catch((error) => [500, error.message]);
  response.writeHead(status).end(body);
}).listen(PORT, HOST);
