// Which of a node's own rules would keep a removed rule in force.
import assert from "node:assert/strict";
import { test } from "node:test";
import { fallThrough } from "../../../../src/control/hba/fall-through.js";
import type { HbaRule } from "../../../../src/control/hba/rules.js";

function parse(text: string, line = 0): HbaRule {
  const [type = "", databases = "", users = "", ...rest] = text.split(" ");
  const [address = "", method = ""] = type === "local" ? ["", ...rest] : rest;
  return { line, type, databases: databases.split(","), users: users.split(","), address, method, options: [] };
}

const app = "host app app 10.0.1.0/24 md5";
const cases: ReadonlyArray<readonly [removed: string, cluster: string | null, own: string, isAdmitted: boolean]> = [
  [app, null, app, true],
  [app, null, "hostssl all all all scram-sha-256", true],
  [app, null, "host all +staff 10.0.1.7/32 trust", true],
  [app, null, "host all all samenet md5", true],
  [app, null, "host all all db.example.com md5", true],
  [app, null, "host all all samehost md5", false],
  [app, null, "host all all 10.0.2.0/24 md5", false],
  [app, null, "host all bob all md5", false],
  [app, null, "host replication all all md5", false],
  [app, null, "host all all all reject", false],
  [app, null, "local all all trust", false],
  [app, "host app app 10.0.1.0/24 reject", "host all all all md5", false],
  [app, "host app app 10.0.1.0/24 scram-sha-256", "host all all db.example.com md5", false],
  [app, "host app app 10.0.1.0/25 md5", "host all all all md5", true],
  [app, "hostssl app app 10.0.1.0/24 md5", "host all all all md5", true],
  [app, "hostssl app app 10.0.1.0/24 md5", "hostssl all all all md5", false],
  ["host app app 10.0.1.0/24 reject", null, "host all all all md5", false],
  ["host all all all md5", null, "host all all 127.0.0.1/32 md5", false],
  ["host app app 127.0.0.1/32 md5", null, "host all all localhost md5", true],
  ["local app app md5", null, "local all all peer", false],
  ["local app app md5", "host all all all reject", "local all all trust", true],
];

for (const [removed, cluster, own, isAdmitted] of cases) {
  test(`"${own}" ${isAdmitted ? "keeps" : "does not keep"} "${removed}" in force${cluster ? ` behind "${cluster}"` : ""}`, () => {
    const rules = [...(cluster === null ? [] : [parse(cluster)]), parse(own, 1)];
    const networks = new Map([
      ["samehost", ["10.0.0.1"]],
      ["samenet", ["10.0.0.1/16"]],
    ]);
    const found = fallThrough(parse(removed), { rules, isOwn: ({ line }) => line === 1, networks });
    assert.equal(found !== undefined, isAdmitted);
  });
}
