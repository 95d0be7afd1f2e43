/** `confirm-move`: lets a node keep its identity after its files were copied to another disk or machine. */

import { existsSync, statSync } from "node:fs";
import { resolve } from "node:path";
import { advertisedHost, findCopy, locate } from "../../agent/adapters/location.js";
import { lastConfigFile, readStateDirectory } from "../../postgres/config/settings.js";
import { describeCopy, lockStateDir, readMeta, statePaths, writeMeta } from "../../storage/index.js";
import { detachingFile, readLocation, writeLocation } from "../../storage/location.js";
import { migrateNode } from "../../storage/migration/migrate.js";
import { requireDirectory } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { findNodeBindir } from "../node/bindir.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { readLocalNode } from "../setup/local-node.js";

export interface ConfirmMoveFlags {
  readonly pgdata?: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly stateDir?: string;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

export async function runConfirmMove(flags: ConfirmMoveFlags, terminal: Terminal): Promise<void> {
  const stateDir = await findStateDirectory(flags);
  const meta = await readMeta(stateDir);
  if (meta === null) {
    throw new CliError("no-node", `"${stateDir}" does not belong to a cluster member`, "Check -D or --state-dir.");
  }
  if (statSync(stateDir).uid !== process.geteuid?.()) {
    const hint = "Give the files to the server's user, and run this as that user.";
    throw new CliError("not-writable", `directory "${stateDir}" is owned by another user`, hint);
  }
  const { nodeName } = meta;
  if (existsSync(detachingFile(stateDir))) {
    const message = `this copy of node ${nodeName} has begun to become a cluster of its own`;
    throw new CliError("copied", message, 'Run "pg_replica confirm-copy" again.');
  }
  const host = await findHostLeftBehind(flags, stateDir);
  if (host === null && (await describeCopy(stateDir)) === null) {
    terminal.print(`node ${nodeName} can already use "${stateDir}"`);
    return;
  }
  await migrateNode({ stateDir });
  const { log } = statePaths(stateDir);
  if (!existsSync(log)) {
    const hint =
      "Copy the whole state directory. A base backup cannot take a member's place; it must join as a new one.";
    throw new CliError("no-node", `the copy of node ${nodeName} is incomplete: "${log}" is missing`, hint);
  }
  terminal.print(`"${stateDir}" takes the place of the original state directory of node ${nodeName}.`);
  terminal.print("The node must not have run since the copying began, and the original must never start again.");
  terminal.print("Otherwise the cluster can lose commits or have two primaries.");
  if (flags.dryRun === true) return;
  await confirm(terminal, `make this copy node ${nodeName}`, flags.yes === true);
  // A copy of a running node has its lock file, so this fails if that node is on this machine.
  const lock = await lockStateDir(stateDir, 0);
  await writeMeta(stateDir, meta).finally(() => lock.release());
  if (host !== null) await writeLocation(stateDir, await locate(host));
  terminal.print(`done; start node ${nodeName}, or restart it if it is running`);
}

/** Returns the node's advertised host if that belongs to another machine. */
async function findHostLeftBehind({ pgdata }: ConfirmMoveFlags, stateDir: string): Promise<string | null> {
  const node = { ...(await readLocalNode(resolve(pgdata ?? stateDir))), stateDir };
  if ((await findCopy(node)) === null) return null;
  return advertisedHost(node) ?? (await readLocation(stateDir))?.host ?? null;
}

async function findStateDirectory(flags: ConfirmMoveFlags): Promise<string> {
  if (flags.stateDir !== undefined) return resolve(flags.stateDir);
  if (flags.pgdata === undefined) {
    throw new CliError("bad-usage", "no directory was specified", "Use -D, or --state-dir for a witness.");
  }
  const pgdata = resolve(flags.pgdata);
  await requireDirectory(pgdata);
  const bindir = findNodeBindir(pgdata, flags.bindir);
  return readStateDirectory({ pgdata, bindir, configFile: flags.configFile ?? lastConfigFile(pgdata) });
}
