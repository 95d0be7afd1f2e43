import assert from "node:assert/strict";
import { mkdtempSync, rmSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { Checker } from "../../../../src/features/proxy/cli/controller/checker.js";
import { PasswordChanges } from "../../../../src/features/proxy/cli/pgbouncer/passwords.js";

const directory = mkdtempSync(join(tmpdir(), "pooler-"));
after(() => rmSync(directory, { recursive: true }));

test("a pooler blocks a switchover only if it can reach no agent but the primary's", async () => {
  const nodes = ["a", "b", "c"].map((name) => ({ name, agent: name, server: null }));
  const verdict = async (...closed: string[]) => {
    const checker = new Checker(directory, 1, async (agent) => assert(!closed.includes(agent), "untrusted"));
    const { problems } = await checker.check({ id: 1, nodes, databases: [], delayMs: 0 });
    return problems
      .filter(({ problem }) => /HTTP port/.test(problem))
      .map(({ level, successor }) => [level, successor]);
  };
  assert.deepEqual(await verdict(), []);
  assert.deepEqual(await verdict("a", "b"), [["warning", undefined]]);
  assert.deepEqual(await verdict("b", "c"), [["error", "*"]]);
});

test("a pool is in doubt from a change of its role's secret until a login to its database", () => {
  const changes = new PasswordChanges();
  const pools = ["d", "e"].map((database) => ({ database, user: "app" }));
  const doubts = (secret: string, lastLookupInD: string) => {
    const servers = [{ database: "d", user: "lookup", connect_time: "1", request_time: lastLookupInD }];
    return changes.update(new Map([["app", secret]]), pools, servers, "lookup").map(({ database }) => database);
  };
  changes.remember("app", "first");
  assert.deepEqual(doubts("first", "2"), []);
  assert.deepEqual(doubts("second", "2"), ["d", "e"]);
  assert.deepEqual(doubts("second", "2"), ["d", "e"]);
  assert.deepEqual(doubts("second", "3"), ["e"]);
});
