// Drives the console of the cluster that tests/cases/monitoring/console.rs has prepared.

import assert from "node:assert/strict";
import { execSync } from "node:child_process";
import { chromium } from "playwright-core";

const facts = JSON.parse(process.argv[2]);
const browser = await chromium.launch({
  executablePath: execSync("command -v chromium", { encoding: "utf8" }).trim(),
  // Chromium cannot sandbox itself as root.
  chromiumSandbox: process.getuid() !== 0,
  args: [
    "--disable-gpu",
    "--disable-quic",
    "--no-first-run",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-sync",
    "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
});

try {
  const httpCredentials = { username: "admin", password: facts.password };
  const context = await browser.newContext({ httpCredentials });
  context.setDefaultTimeout(120_000);
  const page = await context.newPage();
  const problems = [];
  page.on("pageerror", (error) => problems.push(error.message));
  page.on("console", (message) => message.type() === "error" && problems.push(message.text()));
  page.on("request", (request) => {
    if (new URL(request.url()).hostname !== "127.0.0.1") {
      problems.push(`requested ${request.url()}`);
    }
  });

  /** Waits for a table row that has all of these texts, each as a whole cell or badge. */
  const row = (...texts) =>
    texts
      .reduce(
        (rows, text) => rows.filter({ has: page.getByText(text, { exact: true }) }),
        page.locator("tbody tr"),
      )
      .first()
      .waitFor();
  const health = (text) => page.locator("#health", { hasText: text }).waitFor();
  const showsHostileId = async (...others) => {
    await row(facts.hostile, ...others);
    assert.equal(await page.locator("main img").count(), 0);
    assert.match(await page.title(), /^Corelane node \d$/);
  };

  await page.goto(`${facts.groupCoordinator}#groups`);
  await showsHostileId("Empty", "orders", "1,234");
  await page.goto(`${facts.streamsGroupCoordinator}#groups`);
  await row("app", "NotReady", "streams", "orders", "1,134");
  await page.goto(`${facts.shareGroupCoordinator}#groups`);
  const hasShareState = facts.shareGroupCoordinator === facts.shareCoordinator;
  await row("jobs", "Empty", "share", "orders", hasShareState ? "1,034" : "unknown");
  await page.goto(`${facts.shareCoordinator}#groups`);
  await row("jobs", "orders", "200", "1,034");
  await page.goto(`${facts.transactionCoordinator}#transactions`);
  await showsHostileId("Ongoing", "15 min");

  await page.goto(facts.leader);
  await health("Healthy");
  await page.getByText("3 / 3").waitFor();
  await row("leader", "active");
  await page.locator(".meter", { hasText: "shard 1" }).waitFor();

  await page.getByRole("link", { name: "Topics" }).click();
  await row("__consumer_offsets");
  await page.getByRole("searchbox").fill("ord");
  await page.getByText("__consumer_offsets").waitFor({ state: "detached" });
  await page.getByRole("link", { name: "orders" }).click();
  await row("1,234");

  console.log("start producing");
  await page.getByRole("link", { name: "Requests" }).click();
  await showsHostileId("orders-0");
  await page.getByRole("link", { name: "Overview" }).click();
  await page.locator(".legend-entry", { hasText: /^In[1-9]/ }).waitFor();
  await page.locator("path.line.amber").first().waitFor({ state: "attached" });
  assert.deepEqual(problems, []);

  console.log("kill the victim");
  await page.goto(`${facts.leader}#topics/orders`);
  await row(`${facts.victim} out`);
  await health("Under-replicated");

  const assignMarkup = () => {
    document.body.innerHTML = "<b>markup</b>";
  };
  await assert.rejects(page.evaluate(assignMarkup), /TrustedHTML/);

  await context.setOffline(true);
  await page.getByRole("link", { name: "Overview" }).click();
  await health("Unreachable");
  await context.setOffline(false);
  await row("fenced");
  assert.equal(await page.getByRole("alert").count(), 0);
} finally {
  await browser.close();
}
