// Takes the README's picture of the console, on a development cluster under load.
// `cargo xtask screenshot` runs it with two arguments: the binary and the picture's path.

import { execFileSync, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { launch } from "./browser.js";

const [binary, path] = process.argv.slice(2);
/** Each topic's partitions, records per second and consumer groups. Records have 1 KB. */
const TOPICS = {
  "page-views": [48, 18_000, 1],
  orders: [24, 8_000, 2],
  payments: [12, 3_000, 1],
  shipments: [12, 1_000, 1],
};
/** The console's percentiles cover up to two minutes, so the start of the load has left them. */
const SECONDS = 130;

const data = mkdtempSync(join(tmpdir(), "corelane-screenshot-"));
const children = [];
const start = (words) => {
  const child = spawn(binary, words, { stdio: ["ignore", "pipe", "pipe"] });
  children.push({ child, exit: once(child, "exit") });
  return child;
};

const browser = await launch();
try {
  const cluster = start(["dev", "--nodes", "3", "--data", data]);
  let output = "";
  await new Promise((resolve, reject) => {
    for (const stream of [cluster.stdout, cluster.stderr]) {
      stream.on("data", (text) => {
        output += text;
        if (output.includes("The cluster is ready")) resolve();
      });
    }
    cluster.on("exit", () => reject(new Error(`the cluster did not start:\n${output}`)));
  });
  for (const [topic, [partitions, rate, groups]] of Object.entries(TOPICS)) {
    const create = `topic create ${topic} -b 127.0.0.1:9092 --partitions ${partitions}`;
    execFileSync(binary, create.split(" "));
    const load = `--rate ${rate} --groups ${groups} --consumers 2 --linger-ms 5 --idempotence`;
    const run = `bench -b 127.0.0.1:9092 --quiet --topic ${topic} --duration ${2 * SECONDS}`;
    start(`${run} ${load}`.split(" "));
  }
  const page = await browser.newPage({
    colorScheme: "dark",
    viewport: { width: 1360, height: 860 },
  });
  await page.goto("http://127.0.0.1:9404/");
  await page.waitForTimeout(SECONDS * 1000);
  if (children.some(({ child }) => child.exitCode !== null)) {
    throw new Error("the cluster or a load has ended early");
  }
  await page.screenshot({ path });
} finally {
  await browser.close();
  for (const { child, exit } of children.reverse()) {
    child.kill("SIGINT");
    await exit;
  }
  rmSync(data, { recursive: true });
}
