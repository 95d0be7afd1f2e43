// A substitute for nodejs.org, for machines that cannot reach it.
import { createHash } from "node:crypto";
import { once } from "node:events";
import { mkdtempSync, readFileSync, rmSync } from "node:fs";
import { createServer } from "node:http";
import type { AddressInfo } from "node:net";
import { join } from "node:path";
import { gzipSync } from "node:zlib";
import { cache, execute, shell } from "./machine.js";

let started: Promise<string> | undefined;

/**
 * If PG_REPLICA_DRILL_NODE names a Node.js installation, serves it under the name of the official archive.
 * @returns shell commands that make a source tree download and accept it
 */
export function nodeMirror(): Promise<string> {
  const prefix = process.env.PG_REPLICA_DRILL_NODE;
  started ??= prefix ? serve(prefix) : Promise.resolve("");
  return started;
}

async function serve(prefix: string): Promise<string> {
  const work = mkdtempSync(join(cache, "mirror-"));
  await execute(
    shell(`node scripts/bundle/copy-runtime.mjs '${prefix}' '${work}/node'
      cd '${prefix}' && cp -a --parents bin/npm lib/node_modules/npm '${work}/node'
      cd '${work}' && tar -cf node.tar node`),
  );
  const archive = gzipSync(readFileSync(join(work, "node.tar")), { level: 0 });
  rmSync(work, { recursive: true });
  const server = createServer((_, response) => response.end(archive));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  const checksum = createHash("sha256").update(archive).digest("hex");
  return `export PGDG_MIRROR=file:///missing NODEJS_ORG_MIRROR=http://127.0.0.1:${(server.address() as AddressInfo).port}
    [ ! -f packaging/node.sha256 ] || sed -i 's/^[0-9a-f]*/${checksum}/' packaging/node.sha256`;
}
