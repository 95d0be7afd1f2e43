import assert from "node:assert/strict";
import { mkdirSync, mkdtempSync, renameSync, rmSync, symlinkSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { basename, join } from "node:path";
import { test } from "node:test";
import { FileWatch } from "../../../../src/agent/adapters/file-watch.js";

test("a renewed pair is reported once, after both files have stopped changing", async (t) => {
  const root = mkdtempSync(join(tmpdir(), "pg_replica-"));
  t.after(() => rmSync(root, { recursive: true }));
  /** As Kubernetes updates a mounted Secret. */
  const publish = (version: string) => {
    mkdirSync(join(root, version));
    for (const name of ["cert", "key"]) writeFileSync(join(root, version, name), version);
    symlinkSync(version, join(root, "next"));
    renameSync(join(root, "next"), join(root, "data"));
  };
  const [cert, key] = [join(root, "data/cert"), join(root, "data/key")];
  const watch = new FileWatch();
  const poll = async () => {
    const reported: string[] = [];
    await watch.poll(async (paths) => void reported.push(...paths.map((path) => basename(path))));
    return reported.join();
  };
  publish("1");
  await watch.watch([cert, key]);
  publish("2");
  assert.deepEqual([await poll(), await poll(), await poll()], ["", "cert,key", ""]);

  writeFileSync(cert, "in place");
  assert.equal(await poll(), "");
  rmSync(key);
  assert.equal(await poll(), "");
  writeFileSync(key, "in place");
  await watch.watch([cert, key]);
  assert.equal(await poll(), "");
  await assert.rejects(
    watch.poll(() => Promise.reject(new Error("the reload failed"))),
    /the reload failed/,
  );
  assert.deepEqual([await poll(), await poll()], ["cert,key", ""]);
});
