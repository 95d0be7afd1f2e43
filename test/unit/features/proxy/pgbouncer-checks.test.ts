import assert from "node:assert/strict";
import { X509Certificate } from "node:crypto";
import { mkdtempSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join } from "node:path";
import { after, test } from "node:test";
import { rootCertificates } from "node:tls";
import { checkPooler } from "../../../../src/features/proxy/cli/controller/checker.js";
import { withAuthorities } from "../../../../src/features/proxy/cli/controller/follow.js";
import { createAuthority, generateKey } from "../../../../src/transport/pki.js";

const directory = mkdtempSync(join(tmpdir(), "pooler-"));
after(() => rmSync(directory, { recursive: true }));

test("a controller adopts the cluster's next CA, drops the former, and keeps any other", async () => {
  const keyFile = join(directory, "ca.key");
  writeFileSync(keyFile, generateKey());
  const create = async () => String(new X509Certificate(await createAuthority(keyFile)));
  const [old, next] = [await create(), await create()];
  const other = String(new X509Certificate(rootCertificates[0] ?? ""));
  assert.equal(withAuthorities(old + other, old + next), other + old + next);
  assert.equal(withAuthorities(other + old + next, next), other + next);
  for (const unrelated of [undefined, other, old]) assert.equal(withAuthorities(unrelated, next), unrelated);
});

test("a pooler blocks a switchover only if it can reach no agent but the primary's", async () => {
  const nodes = ["a", "b", "c"].map((name) => ({ name, agent: name, server: null }));
  const verdict = async (...closed: string[]) => {
    const tryAgent = async (agent: string) => assert(!closed.includes(agent), "untrusted");
    const { problems } = await checkPooler(
      { directory, port: 1, access: { isLeftOut: false }, tryAgent },
      { id: 1, nodes },
    );
    return problems
      .filter(({ problem }) => /HTTP port/.test(problem))
      .map(({ level, successor }) => [level, successor]);
  };
  assert.deepEqual(await verdict(), []);
  assert.deepEqual(await verdict("a", "b"), [["warning", undefined]]);
  assert.deepEqual(await verdict("b", "c"), [["error", "*"]]);
});
