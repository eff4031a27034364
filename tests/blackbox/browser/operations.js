// Drives the console of the secured cluster that tests/blackbox/cases/commands/console.rs has
// prepared.

import assert from "node:assert/strict";
import { launch, openPage } from "./browser.js";

const { url, password } = JSON.parse(process.argv[2]);
const browser = await launch();

try {
  const { context, page, problems, row, click, notice } = await openPage(browser, password);
  const state = (hasText) => page.getByRole("status").filter({ hasText }).waitFor();
  const press = (name) => page.getByRole("button", { name, exact: true }).click();
  const keys = () => page.locator("tbody td:nth-child(4)").allTextContents();
  const users = (numbers) => numbers.map((it) => `User-${it}`);
  const range = (first, length, step = 1) => Array.from({ length }, (_, it) => first + it * step);
  const search = async (fields, button = "Search") => {
    for (const name of ["key", "value", "header", "from", "until"]) {
      await page.locator(`input[name=${name}]`).fill(fields[name] ?? "");
    }
    const form = await page.locator("form").elementHandle();
    await press(button);
    await form.waitForElementState("hidden");
  };

  await page.goto(`${url}#topics/events`);
  await click("Search");
  await state("Complete");
  assert.deepEqual(await keys(), users(range(179, 50, -1)));

  await search({ header: "parity=odd" });
  await state("More may match");
  await press("Find more");
  await state("Complete");
  assert.deepEqual(await keys(), users(range(1, 90, 2)));

  await search({ from: "2026-01-01T00:00:10Z", until: "2026-01-01 01:00:14+01:00" });
  await state("Complete");
  assert.deepEqual(await keys(), users(range(10, 4)));

  await page.getByLabel("Whole text").check();
  await page.getByLabel("Ignore case").check();
  await search({ key: "user-17" });
  await state("Complete");
  assert.deepEqual(await keys(), ["User-17"]);
  await press("Expand or collapse all");
  await page.locator("pre .token").first().waitFor();
  const json = '{\n  "id": 12345678901234567890,\n  "1": [\n    "<img src=x>",\n    {}\n  ]\n}';
  assert.equal(await page.locator("pre").textContent(), json);
  assert.equal(await page.locator("main img").count(), 0);
  await page.getByLabel("Whole text").uncheck();

  await search({ value: "absent" });
  await page.getByText("No record matches.").waitFor();
  await page.getByText("180 offsets searched").waitFor();
  await search({ from: "2026-02-30" });
  await page.getByText("is no time").waitFor();

  await search({ value: "wanted" }, "Live tail");
  await page.getByText("Waiting for new records.").waitFor();
  console.log("produce while tailing");
  await page.getByText("21 offsets searched").waitFor();
  assert.deepEqual(await keys(), ["new"]);
  await press("Stop");
  await state("Stopped");

  await click("Brokers");
  await row("1 this node", "zone-1", "active");
  await row("3", "zone-3", "cordoned");
  await page
    .locator(".usage", { hasText: /^\d+% of [\d.]+ [KMGT]iB$/ })
    .nth(5)
    .waitFor();
  await page
    .locator(".legend-entry", { hasText: /^Node 3\d/ })
    .first()
    .waitFor();
  // The brokers have counted the records before this page first asked for them.
  const produced = 8000 + 180 + 21;
  let [points, counted] = [[], 0];
  while (counted < produced) {
    ({ points } = await (await page.waitForResponse(/cluster\/brokers/)).json());
    counted = points.reduce((sum, it) => sum + 2 * it.messages_in_per_second, 0);
  }
  assert.equal(counted, produced);
  assert.ok([1, 2, 3].every((id) => points.some((it) => it.brokers[id]?.[0] > 0)));

  console.log("start a plan");
  await click("Moves");
  await page
    .locator(".plan", { hasText: "corelane cluster" })
    .getByText("running")
    .first()
    .waitFor();
  await page.locator(".tile", { hasText: /^Moves completed0 \/ 1/ }).waitFor();
  await row("solo", "copying");
  assert.deepEqual(problems, []);

  console.log("kill node 3");
  await click("Overview");
  await page.locator("#health .bad", { hasText: "Offline partitions" }).waitFor();
  await notice("below min.insync.replicas: strict-0");
  await row("3", "down (fenced)", "zone-3");
  await row("strict", "1 below min ISR");
  await click("strict");
  await row("refuses acks=all", "node 3 out of sync");
  await page.getByText("No group reads this topic, as far as the brokers have answered.").waitFor();
  await click("Moves");
  await row("solo", "stalled");
  await page.locator(".tile", { hasText: "Time left–" }).waitFor();
  await page.goto(`${url}#topics/solo?tab=search&value=x`);
  await state("Incomplete");
  await page.getByText("Partition 0 could not be read: there is no leader.").waitFor();

  for (const [query, status] of [
    ["id=events&partitions=3", 404],
    ["id=events&from_ms=2&until_ms=1", 400],
    ["id=events&tail=true&from_ms=1", 400],
    ["id=events&cursor=1", 410],
  ]) {
    const response = await context.request.get(`${url}api/v1/cluster/search?${query}`);
    assert.equal(response.status(), status, query);
  }
  assert.equal((await fetch(`${url}api/v1/cluster/search?id=events`)).status, 401);

  console.log("kill node 2");
  await click("Moves");
  await page.locator("#health .bad", { hasText: "No quorum leader" }).waitFor();
  await page.locator(".plan").getByText("Without a quorum leader the command cannot").waitFor();
} finally {
  await browser.close();
}
