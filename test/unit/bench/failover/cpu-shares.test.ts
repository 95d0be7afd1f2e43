import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, describe, it } from "node:test";
import { findCpuController, ProcessorShares } from "../../../../bench/failover/cpu-shares.js";
import { shareOfHost } from "../../../../bench/failover/sizes-result.js";

const root = mkdtempSync(join(tmpdir(), "pg_replica-shares-"));
after(() => rmSync(root, { recursive: true }));

/** An ordinary directory with these files in the place of a hierarchy of control groups. */
function hierarchy(name: string, files: Readonly<Record<string, string>> = {}): string {
  const directory = join(root, name);
  mkdirSync(directory);
  for (const [file, text] of Object.entries(files)) writeFileSync(join(directory, file), text);
  return directory;
}

const ofEachGroup = (directory: string, file: string) =>
  readdirSync(directory)
    .sort()
    .map((group) => readFileSync(join(directory, group, file), "utf8"));

const hosts = new Map([
  ["a", [11]],
  ["b", [22]],
]);

describe("bench: CPU shares", () => {
  it("leaves as much for each of nine nodes as for the client, and no more than a whole one", () => {
    assert.deepEqual([2, 8, 64].map(shareOfHost), [0.2, 0.8, 1]);
  });

  it("finds the hierarchy with the CPU controller, or says what to do", () => {
    const others = `cgroup ${hierarchy("memory")} cgroup rw 0 0
cgroup2 ${hierarchy("hybrid", { "cgroup.subtree_control": "cpuset\n" })} cgroup2 rw 0 0\n`;
    const first = hierarchy("cpu", { "cpu.cfs_quota_us": "-1\n" });
    const second = hierarchy("unified", { "cgroup.subtree_control": "cpuset io cpu\n" });
    assert.deepEqual(findCpuController(`${others}cgroup ${first} cgroup rw 0 0\n`), { version: 1, directory: first });
    assert.deepEqual(findCpuController(`${others}none ${second} cgroup2 rw 0 0\n`), { version: 2, directory: second });
    assert.throws(() => findCpuController(others), /echo \+cpu/);
  });

  for (const [version, file, limited, free] of [
    [1, "cpu.cfs_quota_us", "1000", "-1"],
    [2, "cpu.max", "1000 5000", "max 5000"],
  ] as const) {
    it(`gives each host a group of its own, and the same one in each round (version ${version})`, () => {
      const directory = hierarchy(`version${version}`);
      const shares = new ProcessorShares(0.2, { version, directory });
      shares.limit(hosts)();
      const lift = shares.limit(hosts);
      assert.deepEqual(ofEachGroup(directory, "cgroup.procs"), ["11", "22"]);
      assert.deepEqual(ofEachGroup(directory, file), [limited, limited]);
      if (version === 1) assert.deepEqual(ofEachGroup(directory, "cpu.cfs_period_us"), ["5000", "5000"]);
      lift();
      assert.deepEqual(ofEachGroup(directory, file), [free, free]);
    });
  }

  it("asks for root where no group can be made", () => {
    assert.throws(() => new ProcessorShares(0.2, { version: 2, directory: join(root, "none") }), /run this as root/);
  });
});
