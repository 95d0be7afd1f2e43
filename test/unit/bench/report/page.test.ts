import assert from "node:assert/strict";
import { existsSync, readFileSync } from "node:fs";
import { describe, it } from "node:test";
import { verdictTable } from "../../../../bench/busy/result.js";
import type { Machine } from "../../../../bench/lib/machine.js";
import { type Results, report, resultNames } from "../../../../bench/report/page.js";
import { table } from "../../../../bench/report/parts.js";
import { barPlot, scaleOf } from "../../../../bench/report/plot.js";
import type { OverheadResult } from "../../../../bench/report/throughput.js";
import type { FootprintResult, NodeCost } from "../../../../bench/resources/footprint-result.js";
import { isHeld } from "../../../../bench/resources/footprint-result.js";
import { tablesOf } from "../../../../bench/scale/result.js";
import { evaluate } from "../../../../bench/throughput/overhead-result.js";

const machine: Machine = {
  cores: 2,
  cpu: "A <fast> one",
  memoryBytes: 8 * 2 ** 30,
  kernel: "6.1",
  node: "20",
  postgres: "15",
  systemCallMicros: 0.1,
  pageFaultMicros: 0.25,
};

function cost(agentCpuPercent: number, privateDirtyBytes: number): NodeCost {
  const memory = { rssBytes: 60 * 2 ** 20, pssBytes: 30 * 2 ** 20, privateDirtyBytes };
  const other = { cpuPercent: 0.1, memory };
  return {
    parts: {
      agent: { cpuPercent: agentCpuPercent, memory },
      supervisor: other,
      sessions: other,
      connections: { cpuPercent: 0.1, memory: null },
    },
    supervise: { cpuPercent: 0, memory: { ...memory, privateDirtyBytes: 2 ** 18 } },
    wakeupsPerSecond: 50,
    transactionsPerSecond: 4,
    walRecordsPerSecond: 3,
  };
}

const small = cost(0.5, 15 * 2 ** 20);
const footprint: FootprintResult = {
  nodes: 3,
  seconds: 30,
  held: true,
  idle: { primary: small, standby: small },
  loaded: { primary: small, standby: small },
  machine,
  loadBefore: [0.1],
};
const slice = (perSecond: number) => ({ perSecond, cpuMicros: 100 });
const runs = { pairs: 2, seconds: 2, clients: 2, scale: 20, fsync: "off", machine, loadBefore: [0.1] };
const overhead: OverheadResult = {
  ...runs,
  floor: 0.99,
  select: evaluate([{ stock: slice(1000), managed: slice(995), upkeepShare: 0.002 }], 0.99),
};
const kept = <T>(result: T) => ({ command: "bench/some.sh --json", measuredOn: "2026-01-02", result });

describe("bench/report", () => {
  it("tells each figure with its command, and leaves out what was never measured", () => {
    const { page, plots } = report({ overhead: kept(overhead) });
    assert.match(page, /\| pgbench -S -M prepared \| 1000 \| 995 \| \*\*0\.995\*\* \|/);
    assert.match(page, /`bench\/some\.sh --json`, 2026-01-02; load 0\.1 before/);
    assert.doesNotMatch(page, /TPC-B|## Footprint/);
    assert.deepEqual([...plots.keys()], ["overhead.svg"]);
  });

  it("describes the usual machine once, and any other beside its result", () => {
    const other = { ...overhead, machine: { ...machine, cores: 8 } };
    const { page } = report({
      overhead: kept(other),
      quorum: kept({ ...runs, floor: 0.98 }),
      footprint: kept(footprint),
    });
    assert.deepEqual(page.match(/\S+ \d cores/g), ["has 2 cores", "2026-01-02; 8 cores"]);
  });

  it("does not count a measured gain as meeting the floor", () => {
    const gains = Array.from({ length: 6 }, () => ({ stock: slice(1000), managed: slice(1040), upkeepShare: 0 }));
    const tpcb = evaluate(gains, 0.98);
    assert.match(report({ quorum: kept({ ...runs, floor: 0.98, tpcb }) }).page, /\*\*not shown\*\*/);
  });

  it("shows quorum mode beside stock PostgreSQL with synchronous standbys", () => {
    const insert = evaluate([{ stock: slice(1000), managed: slice(970), upkeepShare: 0 }], 0.98);
    const { page, plots } = report({ quorum: kept({ ...runs, floor: 0.98, insert }) });
    assert.match(page, /\| single inserts -M prepared \| 1000 \| 970 \| \*\*0\.970\*\* \|/);
    assert.deepEqual([...plots.keys()], ["quorum.svg"]);
  });

  it("sums what a node needs, and says whether the idle agent keeps its limits", () => {
    const { page, plots } = report({ footprint: kept(footprint) });
    assert.match(page, /\| agent \| 0\.50 % \| 0\.50 % \|/);
    assert.match(plots.get("footprint.svg") ?? "", />0\.8 %</);
    assert.equal(isHeld(footprint), true);
    assert.equal(isHeld({ ...footprint, idle: { primary: small, standby: cost(2.1, 0) } }), false);
    const using = (mb: number) => ({ ...footprint, polled: { primary: cost(0.5, mb * 2 ** 20), standby: small } });
    assert.equal(isHeld(using(23)), true);
    assert.equal(isHeld(using(24)), false);
    const withRuntime = { ...small, supervise: small.parts.agent };
    assert.equal(isHeld({ ...footprint, polled: { primary: small, standby: withRuntime } }), false);
  });

  it("compares the resident processes with Patroni and etcd", () => {
    const polled = { primary: cost(2, 16 * 2 ** 20), standby: small };
    const other = cost(0.1, 30 * 2 ** 20).parts.agent;
    const theirs = { primary: other, standby: other, etcd: other };
    const patroni = { version: "patroni 4.0.7", idle: theirs, polled: theirs };
    const { page } = report({ footprint: kept({ ...footprint, polled, patroni }) });
    assert.match(page, /\| agent, primary \| 15.0 MB \| 16.0 MB \| 0.50 % \| 2.00 % \|/);
    assert.match(page, /\| supervise \| 0.3 MB \|.*\n\| patroni 4.0.7, primary \| 30.0 MB.*\n.*\n\| etcd, one member/);
  });

  it("shows the steal time if a result has it", () => {
    assert.doesNotMatch(report({ overhead: kept(overhead) }).page, /steal time/);
    const { page } = report({ overhead: kept({ ...overhead, machine: { ...machine, stealPercent: 0.5 } }) });
    assert.match(page, /steal time 0\.5 %/);
  });

  it("shows failovers under load beside the baselines, and marks missed targets only outside the page", () => {
    const rest = { hasWritten: true, hasMoved: true, acknowledged: 900, replayMs: 0, walMb: 50, row: "crash" } as const;
    const rounds = [
      { ...rest, system: "pg_replica", outageMs: 1600, lost: 0, backMs: 5000, repair: "none" },
      { ...rest, system: "bare", outageMs: 800, lost: 3, backMs: null, repair: "rewind" },
    ] as const;
    const conditions = { scale: 50, clients: 200, route: "proxy", leaseMs: 3000, patroni: null } as const;
    const { page, plots } = report({ busy: kept({ ...conditions, rounds, machine, loadBefore: [0.1] }) });
    assert.match(page, /killed \| pg_replica \| 1 \| 1\.60 s \| 1\.60 s \| 0 of 900 \| 5\.00 s \| 1 followed \|/);
    assert.match(page, /killed \| bare \| 1 \| 0\.80 s \| 0\.80 s \| 3 of 900 \| {2}\| 1 rewound \|/);
    assert.doesNotMatch(page, /target|missed/i);
    assert.match(
      table(verdictTable({ ...conditions, rounds })),
      /1\.5 x bare \| 1\.60 s against 0\.80 s, 2\.00 x \| \*\*missed\*\* \|/,
    );
    assert.deepEqual([...plots.keys()], ["failover-busy.svg"]);
  });

  it("compares a large database with stock tools and with the smaller one, and marks missed targets only outside the page", () => {
    const stock = { crashGap: [100], switchoverGap: [100], rejoin: [10_000], copy: [1000] };
    const managed = { crashGap: [500, 120, 110], switchoverGap: [321], rejoin: [13_000], copy: [900] };
    const idle = { cpuPercent: 0.5, privateMb: 10, doctorMs: 500 };
    const sizes = [
      { size: { gigabytes: 1, files: 10, databases: 1 }, stock, managed, idle },
      { size: { gigabytes: 9, files: 90, databases: 9 }, stock, managed, idle: { ...idle, doctorMs: 800 } },
    ];
    const { page } = report({ scale: kept({ rounds: 3, clients: 0, sizes, machine, loadBefore: [0.1] }) });
    assert.match(page, /killed \| 1 GB, 10 files \| 120 ms \(110 to 500\) \| 100 ms \| 1\.20 x \|\n/);
    assert.doesNotMatch(page, /target|missed/i);
    const printed = tablesOf(sizes).map(table).join("\n");
    assert.match(printed, /killed \| 1 GB, 10 files \| 120 ms \(110 to 500\) \| 100 ms \| 1\.20 x \| 320 ms \|/);
    assert.match(
      printed,
      /streaming \| 9 GB, 90 files \| 13000 ms \(13000 to 13000\) \| 10000 ms \| 1\.30 x \| 13000 ms \|/,
    );
    const missed = printed.split("\n").filter((line) => line.includes("missed"));
    assert.deepEqual(
      missed.map((line) => line.split(" | ")[0]),
      ["| write gap, switchover", "| write gap, switchover", "| doctor"],
    );
  });

  it("rounds a plot's axis to cover all values, and escapes its text", () => {
    assert.deepEqual(scaleOf([0, 7.2]), { from: 0, to: 8, step: 1 });
    const { from, to, step } = scaleOf([0.971, 1.013]);
    assert.deepEqual(
      [from, to, step].map((one) => Number(one.toFixed(3))),
      [0.97, 1.02, 0.01],
    );
    assert.match(barPlot("a < b", [{ label: "x", value: 0, text: "0" }]), /<title>a &lt; b<\/title>/);
  });

  it("has written docs/reference/performance.md from the results that are kept", () => {
    const found = resultNames.flatMap((name) => {
      const file = `bench/results/${name}.json`;
      return existsSync(file) ? [[name, JSON.parse(readFileSync(file, "utf8")) as unknown]] : [];
    });
    const { page, plots } = report(Object.fromEntries(found) as Results);
    assert.equal(readFileSync("docs/reference/performance.md", "utf8"), page, "run bench/report.sh");
    for (const [name, plot] of plots) assert.equal(readFileSync(`docs/images/${name}`, "utf8"), plot, name);
  });
});
