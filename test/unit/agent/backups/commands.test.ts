import assert from "node:assert/strict";
import { test } from "node:test";
import type { BackupAccess } from "../../../../src/agent/backups/access.js";
import { probeRepository } from "../../../../src/agent/backups/commands.js";
import type { CommandContext } from "../../../../src/agent/commands/context.js";

test("only a cluster with a secret or certificates runs pgBackRest with a caller's options", async () => {
  let probes = 0;
  const backupAccess = { queries: { probe: async () => void probes++ } } as unknown as BackupAccess;
  const settings = { location: "/backups", stanza: "main", options: { "repo1-path": "/backups" } };
  const args = { node: "a", settings, creates: true, expects: null, writes: "word" };
  const probe = async (hasSecret: boolean) =>
    probeRepository.run({} as CommandContext, args, { backupAccess, network: { isAuthenticated: () => hasSecret } });
  await assert.rejects(probe(false), { code: "not-authenticated" });
  assert.equal(probes, 0);
  await probe(true);
  assert.equal(probes, 1);
});
