// Runs the jobs that goqueue forwards: computes and compares the checksums of files.

import { createHash } from "node:crypto";
import { readFile } from "node:fs/promises";
import { createServer } from "node:http";
import { basename, join } from "node:path";
import { text } from "node:stream/consumers";
import { setTimeout as sleep } from "node:timers/promises";
import { Webhook } from "standardwebhooks";

const { FILES = "../sample", SECRET_FILE = "secret" } = process.env;
const { HOST = "127.0.0.1", PORT = 9000 } = process.env;
// While a key is replaced, the file has two.
const webhooks = (await readFile(SECRET_FILE, "utf8"))
  .split("\n")
  .map((line) => line.trim())
  .filter((line) => line && !line.startsWith("#"))
  .map((key) => new Webhook(key));

/** Keeps the text of each number that JavaScript would change, such as an integer above 2^53. */
function keepNumber(_key, value, { source }) {
  return typeof value === "number" && String(value) !== source ? JSON.rawJSON(source) : value;
}

function isSigned(body, headers) {
  return webhooks.some((webhook) => {
    try {
      return Boolean(webhook.verify(body, headers));
    } catch {
      return false;
    }
  });
}

/** Returns the status and the body of the reply. */
async function runJob(request) {
  const body = await text(request);
  if (!isSigned(body, request.headers)) return [401, "invalid signature"];

  const job = JSON.parse(body, keepNumber);
  if (job.name === "file.compare") {
    const { first, second } = job.workflow.outputs;
    return [200, JSON.stringify({ same: first.sha256 === second.sha256 })];
  }
  if (job.name === "file.checksum_later") {
    runLater(job);
    return [202, ""];
  }
  const { output, error, permanent } = await resultOf(job);
  // 422 is permanent. After a 500, goqueue retries the job.
  return output ? [200, JSON.stringify(output)] : [permanent ? 422 : 500, error];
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

/** Takes as many seconds as the payload says, and stops when goqueue no longer wants the job. */
async function runLater(job) {
  const total = Number(JSON.stringify(job.payload.seconds ?? 0));
  for (let done = 0; done < total; done++) {
    const isWanted = await callBack(job.callback, { progress: { done, total, text: "reading" } });
    if (!isWanted) return;
    await sleep(1000);
  }
  await callBack(job.callback, await resultOf(job));
}

/** Posts to a callback, again and again while goqueue or its backend is down. */
async function callBack(url, report) {
  const headers = { "content-type": "application/json" };
  for (let tries = 0; tries < 600; tries++) {
    const post = fetch(url, { method: "POST", headers, body: JSON.stringify(report) });
    const reply = await post.catch((error) => error);
    if (!reply.ok) console.warn("callback failed:", reply.status ?? reply.message);
    if (reply.status < 500) return reply.ok;
    await sleep(1000);
  }
  return false;
}

const server = createServer(async (request, response) => {
  const [status, body] = await runJob(request).catch((error) => [500, error.message]);
  if (!server.listening) response.setHeader("connection", "close");
  response.writeHead(status).end(body);
}).listen(PORT, HOST);

// The process ends when it has finished the jobs that it has.
process.on("SIGTERM", () => server.close());
