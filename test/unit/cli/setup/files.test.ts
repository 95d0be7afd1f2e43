import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { test } from "node:test";
import * as fc from "fast-check";
import { formatEnvironment, parseEnvironment } from "../../../../src/cli/setup/layout.js";
import { withReplicationRules } from "../../../../src/cli/setup/node-flags.js";
import { withHbaLines } from "../../../../src/postgres/config/settings.js";

test("values in an environment file are read back unchanged, also by a shell", async () => {
  const values = await fc.sample(fc.string({ unit: fc.constantFrom(..."a /\\\"'$`#=é") }), { seed: 1, numRuns: 200 });
  const variables = Object.fromEntries(values.map((value, index) => [`V${index}`, value]));
  const text = formatEnvironment(variables);
  assert.deepEqual(parseEnvironment(text), variables);
  const input = `${text}printf '%s\\n' ${values.map((_, index) => `"$V${index}"`).join(" ")}`;
  assert.equal(execFileSync("sh", { input }).toString(), `${values.join("\n")}\n`);
});

test("the replication rules come first, replace those of init, and are written once", () => {
  const own = "host all all samenet md5\n";
  const hba = withReplicationRules(withHbaLines(own, ["host all r 10.0.0.1/32 scram-sha-256"]), "r");
  assert.deepEqual(hba.match(/^host\w*/gm), ["hostssl", "hostnossl", "host"]);
  assert(hba.endsWith(own));
  assert.equal(withReplicationRules(hba, "r"), hba);
});
