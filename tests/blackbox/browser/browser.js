// Opens Chromium for a test of the console.

import { execSync } from "node:child_process";
import { chromium } from "playwright-core";

export function launch() {
  return chromium.launch({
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
}

/** A page with the admin listener's password, its errors, and functions that wait for its parts. */
export async function openPage(browser, password) {
  const httpCredentials = { username: "admin", password };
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
  const click = (name) => page.getByRole("link", { name, exact: true }).first().click();
  const notice = (hasText) => page.locator(".notice", { hasText }).waitFor();
  return { context, page, problems, row, health, click, notice };
}
