import assert from "node:assert/strict";
import { describe, test } from "node:test";
import { compareWith, forksAfter, survey } from "../../../../src/agent/standby-cluster/compare.js";
import { history } from "../../control/standby-cluster/builders.js";
import { FakeUpstream, forkedLater, local, longer, neverPromoted, primary } from "./fake-upstream.js";

describe("asking the upstream's servers", () => {
  test("a host that does not answer is named, and the others are still asked", async () => {
    const { servers, failures } = await survey("host=e3,e2,e1", new FakeUpstream({ e2: primary(longer) }).inspect);
    assert.deepEqual(
      servers.map(({ dsn }) => dsn),
      ["host=e2"],
    );
    assert.deepEqual(failures, ["e1:5432: connection refused", "e3:5432: connection refused"]);
  });

  test("an upstream that is only an archive has no server to ask", async () => {
    assert.deepEqual(await survey(null, new FakeUpstream({}).inspect), { servers: [], failures: [], refusing: [] });
  });
});

describe("finding the WAL that two servers share", () => {
  const end = { timeline: 2, lsn: "0/200" };
  const switchPoint = { timeline: 1, lsn: "0/100" };

  const cases: Array<[string, FakeUpstream["sameWal"], typeof end | null]> = [
    ["equal WAL is shared up to the last common position", () => true, end],
    [
      "a timeline with the same number and switch point but other WAL is not shared",
      (at) => at.timeline < 2,
      switchPoint,
    ],
    ["nothing is shared if the WAL differs on every timeline", () => false, null],
    ["the histories alone decide if either server has removed the WAL", () => null, end],
  ];
  for (const [name, sameWal, shared] of cases) {
    test(name, async () => {
      const access = Object.assign(new FakeUpstream({}), { sameWal });
      assert.deepEqual((await compareWith(access, end, primary(longer))).shared, shared);
    });
  }

  test("the node's own history file counts, even if the source gives that timeline another switch point", async () => {
    const { own, shared } = await compareWith(new FakeUpstream({}), end, primary(history(2, "0/900", [1, "0/150"])));
    assert.deepEqual({ own, shared }, { own: local, shared: switchPoint });
  });

  test("a restored backup without a history file is assumed to have the source's earlier timelines", async () => {
    const access = Object.assign(new FakeUpstream({}), { historyFiles: [] });
    const { own, shared } = await compareWith(access, end, primary(forkedLater));
    assert.deepEqual({ own, shared }, { own: local, shared: end });
  });
});

test("the switch points ahead of a standby begin with the end of its own timeline", () => {
  const source = history(5, "0/900", [1, "0/100"], [2, "0/300"], [4, "0/400"]);
  assert.deepEqual(forksAfter(2, source), [
    { from: 2, to: 4, lsn: "0/300" },
    { from: 4, to: 5, lsn: "0/400" },
  ]);
  assert.deepEqual(forksAfter(5, source), []);
  assert.deepEqual(forksAfter(1, neverPromoted), []);
});
