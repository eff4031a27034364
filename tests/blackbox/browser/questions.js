// Asks the daily questions of the cluster that tests/blackbox/cases/monitoring/questions.rs has
// prepared. With CORELANE_SCREENSHOTS, it saves a picture of each page in that directory.

import assert from "node:assert/strict";
import { launch, openPage } from "./browser.js";

const facts = JSON.parse(process.argv[2]);
const topic = (number) => `${facts.prefix}-${number}`;
const [large, busy] = [topic("1234"), topic("0777")];
const browser = await launch();

try {
  for (const width of [1440, 390]) {
    await ask(width);
  }
} finally {
  await browser.close();
}

async function ask(width) {
  const { page, problems, row, click } = await openPage(browser, facts.password);
  await page.setViewportSize({ width, height: 900 });
  const card = (name) =>
    page.locator(".card", { has: page.locator("h2", { hasText: new RegExp(`^${name}`) }) });
  const firstRow = (hasText) => page.locator("tbody tr:first-child", { hasText }).first().waitFor();
  const tab = (name) => page.locator("main nav").getByRole("link", { name, exact: true }).click();
  const address = () => new URLSearchParams(page.url().split("?")[1]);

  /** Only tables scroll sideways, no name is cut, and no id has become markup. */
  const inspect = async (name) => {
    await page.locator("main[aria-busy=false]").waitFor();
    const flaws = await page.evaluate(() => {
      const boxes = [document.documentElement, ...document.querySelectorAll(".name, .tile")];
      const cut = boxes.filter((it) => it.scrollWidth > it.clientWidth + 1);
      return [...cut, ...document.querySelectorAll("main img")].map((it) =>
        it.outerHTML.slice(0, 200),
      );
    });
    assert.deepEqual(flaws, [], `${name} at ${width} pixels`);
    if (process.env.CORELANE_SCREENSHOTS) {
      const path = `${process.env.CORELANE_SCREENSHOTS}/${name}-${width}.png`;
      await page.screenshot({ path, fullPage: true, clip: { x: 0, y: 0, width, height: 1500 } });
    }
  };

  // Which topics fill the disk?
  await page.goto(`${facts.url}#topics`);
  await row(topic("0000"));
  await click("Disk");
  await firstRow(large);
  await inspect("topics");
  await page.getByRole("searchbox").fill("LEDGER-events-19");
  await firstRow(topic("1900"));
  await click("Topic");
  await page.locator("th[aria-sort=ascending]", { hasText: "Topic" }).waitFor();
  await click("Topic");
  await firstRow(topic("1999"));
  assert.deepEqual(
    [...address()],
    [
      ["sort", "-name"],
      ["filter", "LEDGER-events-19"],
    ],
  );
  await page.reload();
  await firstRow(topic("1999"));
  assert.equal(await page.getByRole("searchbox").inputValue(), "LEDGER-events-19");

  // Which are unused?
  await click("Topics");
  await firstRow(topic("0000"));
  await click("1 h");
  await page.getByText("No topic is known to be unused for so long.").waitFor();
  await page.goto(page.url().replace("3600000", "1000"));
  await page.getByText("1–100 of 2,000").first().waitFor();
  await page.getByRole("columnheader", { name: "Watched for" }).waitFor();
  await row(topic("0000"), "no known use");
  await inspect("unused");

  // Who writes to and reads this topic?
  await page.goto(`${facts.url}#topics/${large}`);
  await row(facts.hostile, "User:ANONYMOUS");
  await page.goto(`${facts.url}#topics/${busy}`);
  await row("checkout-1", "User:ANONYMOUS", "127.0.0.1");
  await row("corelane", "User:ANONYMOUS", "now");
  await row("billing", "Stable");
  await inspect("topic");
  await click("checkout-1");
  await card("Topics").getByRole("link", { name: busy }).waitFor();
  await click(busy);
  await card("Consumers").getByRole("link", { name: "billing" }).click();
  await card("Members").getByRole("link", { name: "corelane" }).waitFor();
  await inspect("group");
  await card("Members").getByRole("link", { name: "corelane" }).click();
  await card("Groups").getByRole("link", { name: "billing" }).waitFor();
  await inspect("client");
  await card("Topics").getByRole("link", { name: busy }).click();
  await tab("Records");
  await row("schema 42");
  await inspect("records");

  // Which release does each broker run, and what is in maintenance?
  await click("Brokers");
  for (const id of ["1", "2"]) {
    await row(id, facts.release, "active");
  }
  await card("Nodes").getByRole("link", { name: "Broker", exact: true }).click();
  await firstRow("in maintenance");
  await row("3", facts.release, "in maintenance");
  await inspect("brokers");
  await card("Nodes").getByRole("link", { name: "1", exact: true }).click();
  await firstRow(large);
  await inspect("broker");
  await tab("Configs");
  await row("node.id", "1", "properties file");
  assert.ok(!(await page.content()).includes(facts.password));
  await inspect("broker-configs");
  await page.getByRole("searchbox").fill("Admin.Password");
  await firstRow(/corelane\.admin\.password.*hidden/);

  await click("Access");
  await row("User:alice", "allow", "read", "topic", busy, "literal");
  await inspect("acls");
  await tab("Users");
  await row("alice", "4,096");
  await inspect("users");
  await tab("Quotas");
  await row("alice", "producer_byte_rate", "10 MiB/s");
  await inspect("quotas");
  await tab("Policies");
  await row("keep", "100");
  await inspect("policies");
  await click("100");
  await firstRow(topic("0700"));

  for (const name of ["overview", "groups", "transactions", "moves", "clients", "requests"]) {
    await page.goto(`${facts.url}#${name}`);
    await page.locator(`header [href="#${name}"][aria-current]`).waitFor();
    await inspect(name);
  }
  assert.deepEqual(problems, []);
  await page.close();
}
