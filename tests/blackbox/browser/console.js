// Drives the console of the cluster that tests/blackbox/cases/monitoring/console.rs has prepared.

import assert from "node:assert/strict";
import { launch, openPage } from "./browser.js";

const facts = JSON.parse(process.argv[2]);
const browser = await launch();

try {
  const { context, page, problems, row, health, click, notice } = await openPage(
    browser,
    facts.password,
  );
  const showsHostileId = async (...others) => {
    await row(facts.hostile, ...others);
    assert.equal(await page.locator("main img").count(), 0);
    assert.match(await page.title(), /^Corelane node \d$/);
  };

  for (const node of facts.nodes) {
    await page.goto(`${node}#groups`);
    await showsHostileId("Empty", "orders", "1,234");
    await row("app", "NotReady", "streams", "orders", "1,134");
    await row("jobs", "Empty", "share", "orders", "1,034");
    await row("billing", "Stable", "Blocked by a transaction", "600");
    await click("Transactions");
    await showsHostileId("Ongoing", "15 min");
  }
  await click("Groups");
  await row("billing");
  await click(facts.hostile);
  await notice("no members to read 1234 records");
  assert.equal(await page.locator("h1").textContent(), facts.hostile);

  await click("Groups");
  await click("billing");
  await notice("holds back 600 records in 2 partitions");
  await row("billing-1", "payments 0, 1", "600");
  await showsHostileId("payments", "0", "3", "31", "28");
  await showsHostileId("payments", "1", "–", "572");
  await click("Show the transaction");
  await row("billing", "600");
  await page.getByText(/^aborted in [\d.]+ min$/).waitFor();
  assert.equal(
    await page.locator(".command").textContent(),
    "corelane txn abort -- TRANSACTIONAL_ID",
  );
  await click("payments");
  await page.getByRole("heading", { name: "Consumers" }).waitFor();
  await row("billing", "600");
  await showsHostileId("3", "31");
  await click("Configs");
  await row("retention.ms", "-1", "topic");
  await row("delete.retention.ms", "86400000", "(1 d)");
  await row("cleanup.policy", "delete", "default");

  await click("Records");
  await showsHostileId("first-key");
  await row("hex", "00 ff 07");
  await row("in open transaction", "pending");
  await page.locator("summary", { hasText: "€€€" }).click();
  await page.getByText("truncated from 29.3 KiB").waitFor();
  await page.getByLabel("Partition").fill("1");
  await page.getByLabel("From offset").fill("100");
  await page.getByRole("button", { name: "Load" }).click();
  const startsAt = (offset) =>
    page.locator("tbody tr:first-child", { hasText: new RegExp(`^${offset}in open`) }).waitFor();
  await startsAt(100);
  await click("Newer");
  await startsAt(150);
  await click("Newest");
  await startsAt(522);

  const load = async (partition) => {
    await page.getByLabel("Partition").fill(partition);
    await page.getByRole("button", { name: "Load" }).click();
  };
  console.log("produce behind the transaction");
  await click("Groups");
  await row("billing", "601");
  await page.goBack();
  await load("0");
  await row("held back", "ordinary");

  console.log("abort the transaction");
  await click("Groups");
  await row("billing", "No commit", "603");
  await page.goBack();
  await row("aborted", "pending");
  await row("32", "transaction marker, or removed by compaction");

  await click("Topics");
  await click("wide");
  await click("Next");
  await page.getByText("101–120 of 120").first().waitFor();
  await row("119");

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
  await page.getByRole("columnheader", { name: /^Errors, last \d+ s$/ }).waitFor();
  const metadataFetch = page.locator("tr", { hasText: "Fetch (metadata log)" }).locator("td");
  assert.equal((await metadataFetch.allTextContents())[2] ?? "0", "0");
  await click("Clients");
  await click("Records per batch");
  await page.locator("th[aria-sort=ascending]", { hasText: "Records per batch" }).waitFor();
  await showsHostileId("User:ANONYMOUS", "127.0.0.1", "Produce 100%");
  await click("Host");
  await page.getByText("User:ANONYMOUS").first().waitFor({ state: "detached" });
  await page.getByRole("link", { name: "Overview" }).click();
  for (const hasText of [`Node ${facts.leaderId} traffic`, "Cluster traffic"]) {
    await page
      .locator(".card", { hasText })
      .locator(".legend-entry", { hasText: /^In[1-9]/ })
      .waitFor();
  }
  await page.getByRole("columnheader", { name: "Write-backs" }).waitFor();
  await page.locator("path.line.amber").first().waitFor({ state: "attached" });
  const spike = { start_time_ms: Date.now(), length_ms: 500, cause: "slow_client", node: 2 };
  const spikes = { total: 1, items: [{ ...spike, explanation: facts.hostile }], gaps: [] };
  await page.route("**/cluster/spikes*", (route) => route.fulfill({ json: spikes }));
  await row("slow client", facts.hostile);
  await page.locator(".band", { hasText: "slow client, node 2" }).waitFor();
  await page.unroute("**/cluster/spikes*");
  assert.deepEqual(problems, []);

  await page.goto(`${facts.leader}#topics/payments?tab=records&partition=2`);
  await page.getByText("This partition does not exist.").waitFor();
  await load("0");
  await row("first-key");

  console.log("kill the victim");
  await page.goto(`${facts.leader}#topics/orders`);
  await row(`node ${facts.victim} out of sync`);
  await health("Under-replicated");
  await notice(`Node ${facts.victim} did not answer`);
  await click("Clients");
  await notice(`Node ${facts.victim} is missing`);
  await page.goto(`${facts.leader}#groups/%zz`);
  await page.getByText("No coordinator reports this group.").waitFor();
  await page.goto(`${facts.leader}#topics/__consumer_offsets?tab=records`);
  await notice("Internal topics cannot be browsed.");

  const assignMarkup = () => {
    document.body.innerHTML = "<b>markup</b>";
  };
  await assert.rejects(page.evaluate(assignMarkup), /TrustedHTML/);

  await context.setOffline(true);
  await page.getByRole("link", { name: "Overview" }).click();
  await page.getByRole("alert").getByText("Cannot read from this node").waitFor();
  await health("Health unknown");
  await context.setOffline(false);
  await row("down (fenced)");
  assert.equal(await page.getByRole("alert").count(), 0);

  // Without a quorum nobody fences the second dead broker.
  console.log("kill the leader");
  await page.goto(facts.survivor);
  await page.getByRole("alert").getByText("The metadata is frozen").waitFor();
  await row(`${facts.leaderId}`, "unreachable");
  await page.getByText("1 / 3").waitFor();
  await page.getByText(/^[1-9]\d* offline, /).waitFor();
  await page.getByRole("link", { name: /^≥ \d+$/ }).waitFor();
  await click("Topics");
  await row("wide", "120 offline", "unknown");

  // The hash of a one-character id is its code, which selects the coordinator partition.
  const response = await context.request.get(`${facts.survivor}api/v1/topics/__consumer_offsets`);
  const { items, total } = await response.json();
  const { partition } = items.find((it) => it.leader === facts.leaderId);
  await page.goto(`${facts.survivor}#groups/${String.fromCharCode(200 * total + partition)}`);
  await page.getByText(`Its coordinator, node ${facts.leaderId}, does not answer`).waitFor();
} finally {
  await browser.close();
}
