// The status page in a real browser.
import assert from "node:assert/strict";
import { mkdir } from "node:fs/promises";
import { join } from "node:path";
import { after } from "node:test";
import { fileURLToPath } from "node:url";
import pg from "pg";
import type { Browser, Page } from "playwright-core";
import type { DemoCluster } from "../../../src/cli/demo/demo-cluster.js";
import { serverConfig } from "../../../src/cli/demo/demo-failover.js";
import { TestPooler } from "../../clients/pooler.js";
import { useCluster } from "../../harness/scenario.js";
import { waitFor } from "../../harness/wait.js";
import { copyTo, fillSegment } from "../../support/archives.js";
import { ask, expectOnePromotion, names, standing } from "../../support/checks.js";
import { pgReplica, succeed } from "../../support/commands.js";
import { freezeHost, freezeReceivers } from "../../support/freeze.js";
import { configureHttpToken } from "../../support/http-token.js";
import { trapPromotion } from "../../support/promotion-trap.js";
import { expectAccessible, launchBrowser } from "./browser.js";

/** Where to save the screenshots, or null to discard them. */
const images =
  process.env.UPDATE_SCREENSHOTS === "1" ? fileURLToPath(new URL("../../../../docs/images", import.meta.url)) : null;
/** Screenshots that the manual does not use. */
const keptImages = fileURLToPath(new URL("../../../logs/screenshots", import.meta.url));
const deadlineMs = 30_000;
let browser: Browser;
// Starting a browser overloads the machine, so do it before the cluster runs.
const settings = { wal_level: "logical", archive_mode: "on", archive_command: copyTo("../archive") };
const hosts = ["pg-prod-eu-west-1a", "pg-prod-eu-west-1b", "pg-prod-eu-west-1c"];
const { scenario } = useCluster({ names: hosts, failoverTimeoutMs: 6000, settings }, async () => {
  browser = await launchBrowser();
  if (images !== null) await mkdir(images, { recursive: true });
});
let pooler: TestPooler | undefined;
after(() => Promise.all([browser?.close(), pooler?.stop()]));

interface PageOptions {
  readonly colorScheme?: "light" | "dark";
  readonly host?: string;
  /** Lets the test advance the page's timers. */
  readonly controlsClock?: boolean;
}

/** The page of `node`. Anything that the browser complains of fails the test. */
async function onPage(
  cluster: DemoCluster,
  node: string,
  body: (page: Page) => Promise<void>,
  { colorScheme = "light", host = "127.0.0.1", controlsClock = false }: PageOptions = {},
): Promise<void> {
  const context = await browser.newContext({
    viewport: { width: 1280, height: 1180 },
    colorScheme,
    timezoneId: "UTC",
    reducedMotion: "reduce",
  });
  try {
    const page = await context.newPage();
    page.setDefaultTimeout(deadlineMs);
    const complaints: string[] = [];
    page.on("pageerror", (error) => complaints.push(error.message));
    page.on("console", (message) => {
      // A node that is gone is something that happens here.
      if (message.type() === "error" && !/Failed to load resource|ERR_/.test(message.text())) {
        complaints.push(message.text());
      }
    });
    if (controlsClock) await page.clock.install();
    await page.goto(`http://${host}:${cluster.node(node).httpPort}/`);
    // As text: the tests are compiled without the browser's types.
    await page.evaluate(`
      globalThis.seen = [];
      const pill = document.getElementById("pill");
      new MutationObserver(() => seen.push(pill.textContent)).observe(pill, { childList: true });
      globalThis.alarms = new Set();
      new MutationObserver(() => {
        for (const red of document.querySelectorAll("[data-tone=bad]:not(#result)"))
          if (red.checkVisibility()) alarms.add((red.closest("li") ?? red).textContent.trim());
      }).observe(document.body, { subtree: true, childList: true, attributeFilter: ["data-tone", "hidden"] });
      // The headless shell has no tab that would load the icon.
      new Image().src = document.querySelector("link[rel=icon]").href;
    `);
    await body(page).catch(async (cause: Error) => {
      throw new Error(`${cause.message.trim()}\n${await describePage(page)}`, { cause });
    });
    assert.deepEqual(complaints, []);
  } finally {
    await context.close();
  }
}

/** What the pill has shown since the page was loaded. */
const pillsOf = (page: Page) => page.evaluate<string[]>("seen");

/** Returns the texts that have been red since the last call. */
const takeAlarms = (page: Page) =>
  page.evaluate<string[]>("(() => { const all = [...alarms]; alarms.clear(); return all; })()");

const focusOf = (page: Page) => page.evaluate<string>("document.activeElement.id || document.activeElement.tagName");

/** What somebody in front of the page would know of a failure. */
async function describePage(page: Page): Promise<string> {
  const pills = (await pillsOf(page)).join(", ");
  const result = await page.locator("#result").textContent();
  return `the pill showed: ${pills}; the last action showed: "${result}"; the focus is on ${await focusOf(page)}`;
}

/** The picture ends just below the element `last`. */
async function shoot(page: Page, name: string, last: string): Promise<void> {
  const { y, height } = (await page.locator(last).boundingBox()) ?? assert.fail(`${last} is not visible`);
  const clip = { x: 0, y: 0, width: page.viewportSize()?.width ?? 0, height: y + height + 14 };
  await page.screenshot({ fullPage: true, clip, ...(images === null ? {} : { path: join(images, `${name}.png`) }) });
}

/** Playwright's `waitForFunction` calls `eval` from its second attempt on, which the page's policy forbids. */
const waitInPage = (page: Page, condition: string) =>
  waitFor(condition, () => page.evaluate<boolean>(condition), deadlineMs);

/** Each text of the topology lies within its box, covers no other, and is large enough to read. */
async function expectLegibleBoxes(page: Page): Promise<void> {
  await waitInPage(
    page,
    `[...document.querySelectorAll(".node")].every((node) => {
      const box = node.querySelector(".box").getBoundingClientRect();
      const texts = [...node.querySelectorAll("text")].map((text) => text.getBoundingClientRect());
      return texts.every(({ top, right, height }, at) => right <= box.right && height >= 10 && top >= (texts[at - 1]?.bottom ?? 0));
    })`,
  );
}

/** On a phone, only the tables may scroll sideways, and they say so. */
async function expectFitsPhone(page: Page, name: string): Promise<void> {
  const desktop = page.viewportSize() ?? assert.fail("the page has no viewport");
  await page.setViewportSize({ width: 360, height: 740 });
  await waitInPage(page, "document.documentElement.scrollWidth <= 360");
  await page.locator("#members .scroll-hint").waitFor();
  await expectLegibleBoxes(page);
  await page.screenshot({ fullPage: true, path: join(keptImages, `${name}-narrow.png`) });
  await page.setViewportSize(desktop);
}

const sees = (page: Page, selector: string, text: string | RegExp) =>
  page.locator(selector).filter({ hasText: text }).first().waitFor();

/** Leaves the focus on "Switch over…". */
async function unlock(page: Page, token: string): Promise<void> {
  await page.locator("#token").fill(token);
  await page.keyboard.press("Enter");
  await sees(page, "#result", "Unlocked");
}

async function standbysOf(cluster: DemoCluster): Promise<{ primary: string; standby: string; other: string }> {
  const { primary } = await standing(cluster);
  const [standby, other] = names(cluster).filter((name) => name !== primary);
  assert(standby !== undefined && other !== undefined);
  return { primary, standby, other };
}

scenario("the page shows proxies, slots and archiving as they appear", async (cluster) => {
  const { primary, standby } = await standbysOf(cluster);
  await onPage(cluster, standby, async (page) => {
    await sees(page, "#poolers", /Proxies.*pg_replica proxy setup/s);
    assert.equal(await page.locator("#slots").isVisible(), false);
    await ask(cluster, primary, "SELECT pg_create_logical_replication_slot('cdc', 'pgoutput')");
    await ask(cluster, primary, "SELECT pg_create_physical_replication_slot('barman', true)");
    await ask(cluster, standby, "SELECT pg_create_physical_replication_slot('scratch')");
    pooler = await TestPooler.start(cluster);
    await sees(page, "#poolers", new RegExp(`1 connected.*:${pooler.port}`, "s"));
    await fillSegment(cluster, primary);
    const [{ end } = assert.fail()] = await ask<{ end: string }>(
      cluster,
      primary,
      `SELECT ('0/' || to_hex((lsn - '0/0')::bigint - (pg_walfile_name_offset(lsn)).file_offset))::pg_lsn AS end
         FROM pg_current_wal_insert_lsn() lsn`,
    );
    await sees(page, "#archive", `WAL is archived up to ${end};`);
    await sees(page, "tr[data-slot=cdc]", /carried over.*B.*logical \(pgoutput\)/);
    await sees(page, "tr[data-slot=barman]", /carried over.*B.*physical/);
    await sees(page, "tr[data-slot=scratch]", `stays on ${standby}`);
    await ask(cluster, standby, "SELECT pg_drop_replication_slot('scratch')");
    await page.locator("tr[data-slot=scratch]").waitFor({ state: "detached" });
  });
});

scenario(
  "the page shows the cluster in both color schemes, without accessibility or CSP violations",
  async (cluster) => {
    const { primary, standby, other } = await standbysOf(cluster);
    const { headers } = await fetch(`http://127.0.0.1:${cluster.node(standby).httpPort}/`, {
      headers: { Accept: "text/html" },
    });
    const policy = headers.get("content-security-policy") ?? "";
    assert.match(policy, /default-src 'none'; script-src 'self'; style-src 'self'/);
    assert.doesNotMatch(policy, /unsafe|\*/);
    const named = await pgReplica(cluster, primary, "config", "set", "name=orders", "--yes");
    assert.equal(named.code, 0, named.err);
    for (const scheme of ["light", "dark"] as const) {
      await onPage(
        cluster,
        standby,
        async (page) => {
          await sees(page, "#pill", "healthy");
          await sees(page, "h1", "orders");
          await sees(page, "#outlook", new RegExp(`^${primary} accepts writes\\.\\sFailover would work now`));
          await sees(page, "#mode", /^Quorum mode$/);
          await sees(page, "#headline", `${primary} is the primary, and 2 of 2 standbys are streaming.`);
          await sees(page, `.node[data-member=${primary}]`, "Primary");
          for (const name of [standby, other]) {
            await sees(page, `.edge[data-to=${name}]`, / B/);
            await sees(page, `#rows tr[data-member=${name}]`, /Quorum standby.*streaming/);
          }
          await sees(page, "#events li .chip", "Primary open");
          await sees(page, "#events time", /^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d\.\d{3} UTC$/);
          await waitInPage(page, `document.querySelectorAll(".plot canvas").length === 2`);
          await sees(page, "#last-change", `Node ${primary} has been the primary since`);
          assert.equal(await page.locator("#facts").isVisible(), false);
          await expectLegibleBoxes(page);
          assert.equal(await page.locator("#members .scroll-hint").isVisible(), false);
          await shoot(page, `page-${scheme}`, "#members");
          await expectFitsPhone(page, scheme);
          await page.locator("summary").click();
          await sees(page, "#facts", /Term.*Token.*Lease left/);
          await expectAccessible(page, scheme);
        },
        { colorScheme: scheme },
      );
    }
  },
);

scenario("the page of an idle cluster gets only heartbeats, and stays connected", async (cluster) => {
  await onPage(cluster, (await standbysOf(cluster)).standby, async (page) => {
    await page.evaluate(`
      globalThis.heartbeats = 0;
      const source = new EventSource("/events?changes");
      source.addEventListener("state", () => (heartbeats = 0));
      source.addEventListener("heartbeat", () => heartbeats++);
    `);
    await waitInPage(page, "heartbeats >= 4");
    assert(!(await pillsOf(page)).includes("connection lost"));
  });
});

scenario("the page says when commits wait, and when they have only one copy", async (cluster) => {
  const { primary, standby, other } = await standbysOf(cluster);
  await onPage(cluster, standby, async (page) => {
    await sees(page, "#pill", "healthy");
    const receivers = await freezeReceivers(cluster, [standby, other]);
    const commit = ask(cluster, primary, "CREATE TABLE waits ()", { query_timeout: deadlineMs });
    try {
      await sees(page, "#pill", "commits are waiting");
      await sees(page, "#outlook", /^No node accepts writes: commits wait/);
      assert.equal(await page.getByText(`${primary} accepts writes`).count(), 0);
      await page.screenshot({ fullPage: true, path: join(keptImages, "waiting.png") });
    } finally {
      receivers.thaw();
      await commit;
    }
    await sees(page, "#pill", "healthy");
    await sees(page, "#events li", /Writes interrupted.*for about \d+ s, because commits waited for standbys/);

    await succeed(cluster, primary, "config", "set", "pg_replica.synchronous=async", "--yes");
    await sees(page, "#mode", "Asynchronous mode");
    await sees(page, "#note", "Commits have only one copy: the cluster is in asynchronous mode.");
    await page.screenshot({ path: join(keptImages, "single-copy.png") });
    await succeed(cluster, primary, "config", "set", "pg_replica.synchronous=quorum", "--yes");
    await sees(page, "#mode", /^Quorum mode$/);
    await sees(page, "#pill", "healthy");
    assert.equal(await page.locator("#note").isVisible(), false);
  });
});

scenario("a time without a majority is in the history, although the primary stays", async (cluster) => {
  const { primary, standby, other } = await standbysOf(cluster);
  await succeed(cluster, primary, "pause", "--yes");
  const lapsedMs = async () => (await cluster.node(primary).view()).self.lapses?.totalMs ?? 0;
  const beforeMs = await lapsedMs();
  const thaws = [standby, other].map((name) => freezeHost(cluster.node(name)));
  try {
    await waitFor("the lease to lapse", async () => (await lapsedMs()) > beforeMs + 1000, deadlineMs, 250);
  } finally {
    for (const thaw of thaws) thaw();
  }
  await onPage(cluster, primary, (page) =>
    sees(page, "#events li", /Writes interrupted.*its lease was not renewed\. It remained the primary/),
  );
  await succeed(cluster, primary, "resume", "--yes");
});

scenario("the page draws no missing primary while it connects", async (cluster) => {
  await onPage(cluster, (await standbysOf(cluster)).standby, async (page) => {
    await page.route(/\/events\b/, () => undefined);
    await page.reload();
    await sees(page, "#pill", "connecting");
    await page.locator(".ghost").waitFor({ state: "attached" });
    assert.equal(await page.locator(".ghost").isVisible(), false);
  });
});

scenario("the page follows a failover without a reload", async (cluster) => {
  const before = await standing(cluster);
  const { primary, standby, other } = await standbysOf(cluster);
  await onPage(cluster, standby, async (page) => {
    await sees(page, "#pill", "healthy");
    // Otherwise the failover can begin and end between two updates of the page.
    const trap = await trapPromotion(cluster, [standby, other], "waits");
    await cluster.node(primary).killHost();
    await sees(page, "#rows tr", /Unknown.*unreachable/);
    await sees(page, "#pill", "failover in progress");
    await sees(page, "#outlook", "No node accepts writes");
    await expectAccessible(page, "during the failover");
    trap.thaw();
    const next = await cluster.waitForPrimary([standby, other]);
    await sees(page, "#headline", `${next.name} is the primary, and`);
    await sees(page, `#rows tr[data-member=${next.name}]`, "Primary");
    await sees(page, `#rows tr[data-member=${primary}]`, /Unknown.*unreachable/);
    await sees(page, "#events li .chip", "Primary chosen");
    await sees(page, "#last-change", `failover from ${primary} to ${next.name}`);
    await sees(page, `#rows tr[data-member=${next.name === standby ? other : standby}]`, /Quorum standby.*streaming/);
    await sees(
      page,
      "#findings li",
      new RegExp(`${primary}: the agent is unreachable.*Also: a failover would not work`),
    );
    await sees(
      page,
      "#outlook",
      `${next.name} accepts writes, but a second failure would stop them: ${primary} is down.`,
    );
    await waitInPage(page, `document.querySelectorAll("#findings [data-tone=bad]").length === 1`);
    await shoot(page, "page-failover", ".events");
    await trap.remove();
    cluster.node(primary).startHost();
    await sees(page, "#pill", "healthy");
    // A switchover is refused until the rejoined node has copied the slots again.
    await ask(cluster, next.name, "SELECT pg_drop_replication_slot('cdc'), pg_drop_replication_slot('barman')");
    await page.locator("#slots").waitFor({ state: "hidden" });
  });
  await cluster.waitForHealthy();
  expectOnePromotion(before, await standing(cluster));
});

scenario("pause, resume and switchover work with the token, using only the keyboard", async (cluster) => {
  const before = await standing(cluster);
  const { standby } = await standbysOf(cluster);
  await onPage(cluster, standby, async (page) => {
    await sees(page, "#actions-off", "pg_replica.http_token_file");
    const token = await configureHttpToken(cluster, standby);
    await sees(page, "#unlock", "HTTP token");
    await page.locator("#token").focus();
    await page.keyboard.type("not-the-token");
    await page.keyboard.press("Enter");
    await sees(page, "#result", "not the cluster's HTTP token");
    await unlock(page, token);
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await sees(page, "#pill", "failover paused");
    await sees(page, "#pause", "Resume failover");
    await page.keyboard.press("Enter");
    await sees(page, "#pill", "healthy");
    await takeAlarms(page);
    await page.keyboard.press("Shift+Tab");
    await page.keyboard.press("Enter");
    await page.locator("#candidate").focus();
    await page.keyboard.type(standby);
    await expectAccessible(page, "the dialog");
    await page.keyboard.press("Tab");
    await page.keyboard.press("Tab");
    await page.keyboard.press("Enter");
    await sees(page, "#result", `Successfully switched over to "${standby}"`);
    await sees(page, "#last-change", `switchover from ${before.primary} to ${standby}`);
    await sees(page, "#headline", `${standby} is the primary, and`);
    await sees(page, "#pill", "healthy");
    assert.deepEqual(await takeAlarms(page), []);
  });
  await cluster.waitForHealthy();
  const after = await standing(cluster);
  expectOnePromotion(before, after);
  assert.equal(after.primary, standby);
});

scenario(
  "the primary's page follows a switchover to its end, and shows the causes once it is unlocked",
  async (cluster) => {
    const { primary, standby } = await standbysOf(cluster);
    const switchOver = async (page: Page) => {
      await page.locator("#switchover").click();
      await page.locator("#candidate").selectOption(standby);
      await page.locator("#confirm button[value=ok]").click();
    };
    const token = await configureHttpToken(cluster, primary);
    await succeed(cluster, primary, "config", "set", "pg_replica.drain_timeout=500ms", "--yes");
    await onPage(cluster, primary, async (page) => {
      await sees(page, "#pill", "healthy");
      await unlock(page, token);
      const session = new pg.Client({ ...serverConfig(cluster, cluster.node(primary)), application_name: "payroll" });
      await session.connect();
      try {
        await session.query("BEGIN; SELECT txid_current()");
        await switchOver(page);
        await sees(page, "#result[data-tone=bad]", /The switchover was canceled.*payroll/);
      } finally {
        await session.end();
      }
      await page.locator("#lock").click();
      await sees(page, "#events li", "The switchover was canceled because the drain timed out.");
      assert.doesNotMatch(await page.content(), /payroll/);

      await ask(cluster, standby, "ALTER SYSTEM SET work_mem = '77MB'");
      await ask(cluster, standby, "SELECT pg_reload_conf()");
      await sees(page, "#findings li", 'the check "drift" has found a problem');
      await unlock(page, token);
      await sees(page, "#findings li", "work_mem");
      await ask(cluster, standby, "ALTER SYSTEM RESET work_mem");
      await ask(cluster, standby, "SELECT pg_reload_conf()");
      await succeed(cluster, primary, "config", "unset", "pg_replica.drain_timeout", "--yes");
      await sees(page, "#pill", "healthy");

      await takeAlarms(page);
      await switchOver(page);
      await sees(page, "#result[data-tone=good]", `Node ${standby} is the primary and accepts writes`);
      await sees(page, "#from", new RegExp(`^reported by ${primary}$`));
      await sees(page, "#pill", "healthy");
      assert.deepEqual(await takeAlarms(page), []);
    });
  },
);

scenario("an action runs beside six other tabs, and never if it arrives late", async (cluster) => {
  const { standby } = await standbysOf(cluster);
  const token = await configureHttpToken(cluster, standby);
  await onPage(cluster, standby, async (page) => {
    const tabs: Page[] = [];
    while (tabs.length < 6) {
      const tab = await page.context().newPage();
      tabs.push(tab);
      await tab.setViewportSize({ width: 360, height: 100 });
      await tab.goto(page.url());
      await sees(tab, "#from", `reported by ${standby}`);
    }
    await unlock(page, token);
    await page.locator("#pause").click();
    await sees(page, "#pause", "Resume failover");
    await page.locator("#pause").click();
    await sees(page, "#pause", "Pause failover");
    await Promise.all(tabs.map((tab) => tab.close()));

    const before = await standing(cluster);
    await page.route("**/switchover", async (route) => {
      const startBefore = Number(route.request().headers()["start-before"]);
      await waitFor("the request to be late", () => Date.now() > startBefore, deadlineMs);
      await route.continue();
    });
    await page.locator("#switchover").click();
    await page.locator("#confirm button[value=ok]").click();
    await sees(page, "#result", "the request arrived too late, and nothing was changed");
    assert.equal((await standing(cluster)).token, before.token);
  });
});

scenario("a dialog that names a former primary is refused, and the result does not stay", async (cluster) => {
  const { primary, standby, other } = await standbysOf(cluster);
  await onPage(
    cluster,
    standby,
    async (page) => {
      await sees(page, "#pill", "healthy");
      await unlock(page, await configureHttpToken(cluster, standby));
      await page.keyboard.press("Enter");
      await sees(page, "#confirm-text", `${primary} will shut down`);
      await succeed(cluster, primary, "switchover", "--candidate", other, "--yes");
      await cluster.waitForHealthy();
      await sees(page, "#headline", `${other} is the primary, and 2 of 2`);
      const before = await standing(cluster);
      await page.locator("#confirm button[value=ok]").click();
      await sees(page, "#result", `${primary} is not the primary: the primary is ${other}`);
      await page.clock.fastForward(20_000);
      assert.equal(await page.locator("#result").textContent(), "");
      const after = await standing(cluster);
      assert.deepEqual([after.primary, after.token], [other, before.token]);
    },
    { controlsClock: true },
  );
});

scenario("the page shows scheduled work, and a running operation above the topology", async (cluster) => {
  const { primary, standby, other } = await standbysOf(cluster);
  const isAboveTopology = async (page: Page) => {
    const [card, topology] = await Promise.all(["#operation", "#topology"].map((id) => page.locator(id).boundingBox()));
    return (card?.y ?? Number.NaN) < (topology?.y ?? Number.NaN);
  };
  await onPage(
    cluster,
    other,
    async (page) => {
      const at = new Date(Date.now() + 3_600_000).toISOString();
      await succeed(cluster, primary, "switchover", "--candidate", standby, "--scheduled", at, "--yes");
      await sees(page, "#activities", `${primary} will switch over to ${standby} at`);
      await succeed(cluster, primary, "flush", "--yes");
      await page.locator("#activities").waitFor({ state: "hidden" });

      const restarted = succeed(cluster, primary, "restart", "--rolling", "--yes");
      await sees(page, "#operation", /Running operation.*rolling restart.*running/s);
      assert(await isAboveTopology(page));
      await page.screenshot({ fullPage: true, path: join(keptImages, "operation.png") });
      await expectFitsPhone(page, "operation");
      await expectAccessible(page, "during an operation");
      await restarted;
      await sees(page, "#operation", /Latest operation.*succeeded/s);
      assert(!(await isAboveTopology(page)));
      const pills = await pillsOf(page);
      assert(pills.includes("planned work") && !pills.includes("failover in progress"), pills.join(", "));
      await pooler?.stop();
      await sees(page, "#poolers", "none connected");
    },
    { colorScheme: "dark" },
  );
});

scenario("the page reports a lost connection, falls back to another node, and returns to its own", async (cluster) => {
  const { standby } = await standbysOf(cluster);
  await onPage(cluster, standby, async (page) => {
    await sees(page, "#pill", "healthy");
    await unlock(page, await configureHttpToken(cluster, standby));
    await page.keyboard.press("Enter");
    await page.context().route(/\/events\b/, (route) => route.abort());
    await cluster.node(standby).killHost();
    await sees(page, "#banner", "The connection is lost");
    await page.locator("#confirm button[value=ok]").click();
    await sees(page, "#result", "Nothing was sent");
    await sees(page, "#pill", "connection lost");
    // A button that can not be pressed now does nothing, and the keyboard keeps its place.
    await page.keyboard.press("Enter");
    assert.equal(await focusOf(page), "switchover");
    await page.keyboard.press("Tab");
    assert.equal(await focusOf(page), "pause");
    assert(await page.locator("#pause").isDisabled());
    await page.context().unroute(/\/events\b/);
    await sees(page, "#from", "the node that served this page is unreachable");
    await sees(page, `#rows tr[data-member=${standby}]`, /Unknown.*unreachable/);
    await page.locator("#banner").waitFor({ state: "hidden" });
    cluster.node(standby).startHost();
    await sees(page, "#from", new RegExp(`^reported by ${standby}$`));
    await sees(page, "#pill", "healthy");
  });
});

scenario("a page opened by a DNS name looks stale when its node is lost, and links to the others", async (cluster) => {
  const { primary, standby, other } = await standbysOf(cluster);
  await onPage(
    cluster,
    standby,
    async (page) => {
      const filterOfMembers = () =>
        page.evaluate<string>(`getComputedStyle(document.getElementById("members")).filter`);
      await sees(page, "#pill", "healthy");
      assert.equal(await filterOfMembers(), "none");
      await unlock(page, await configureHttpToken(cluster, standby));
      await cluster.node(standby).killHost();
      await sees(page, "#banner", /out of date since \d{4}-/);
      await sees(page, "#headline", "The state of the cluster is unknown");
      await sees(page, `#rows tr[data-member=${primary}]`, /s ago$/);
      await sees(page, "#lag-now", "unknown");
      assert.equal(await page.title(), "connection lost · pg_replica");
      assert.equal(await filterOfMembers(), "grayscale(1)");
      assert.deepEqual((await page.locator("#banner a").allTextContents()).sort(), [primary, other].sort());
      await page.screenshot({ fullPage: true, path: join(keptImages, "stale.png") });
      await expectFitsPhone(page, "stale");
      await expectAccessible(page, "while out of date");

      const [request] = await Promise.all([
        page.waitForRequest((sent) => sent.isNavigationRequest()),
        page.getByRole("link", { name: other }).click(),
      ]);
      assert.equal(request.url(), `http://127.0.0.1:${cluster.node(other).httpPort}/ui`);
      const { authorization, referer } = await request.allHeaders();
      assert.deepEqual([authorization, referer], [undefined, undefined]);
      await sees(page, "#from", new RegExp(`^reported by ${other}$`));
      cluster.node(standby).startHost();
      await sees(page, "#pill", "healthy");
    },
    { host: "localhost" },
  );
});
