/**
 * Everything in which a node's files from an earlier release differ from today's, and the changes that convert them. It only
 * reads. After any prefix of the changes, planning again gives the rest. Log entries and snapshots are converted when decoded.
 */

import { dirname, join } from "node:path";
import * as v from "valibot";
import { type Disk, temporaryPath } from "../disk.js";
import { formerStateName, secretsDirectory } from "../secrets.js";
import { planLifecycle } from "./lifecycle.js";
import type { Change, NodeFiles } from "./types.js";

/** Names in a state directory that only earlier releases have written. */
export const formerEntries = ["clone.phase", "proxy-keys", "raft-log", "restart.json", "snapshot", "upstream.json"];

/** Up to 0.4.0, these were in the state directory itself, where a base backup copied their secrets. */
const secretFiles = ["snapshot", "raft-log", "upstream.json", "restored.json", "restored-configuration.json"];

/** The settings that releases up to 0.5.0 did not save for the vote-only agent. */
const laterSettings = {
  replicationUser: "",
  connectionWaitMs: 0,
  drainTimeoutMs: -1,
  unresponsiveTimeoutMs: 15_000,
  crashRecoveryTimeoutMs: 30_000,
  hasDefaultLagSize: false,
  failoverDelayMs: 4000,
  leaseWaitMs: 0,
  restartAfterUpdate: "off",
  preSwitchover: "",
};

export async function planChanges({ stateDir, pgdata, configFile }: NodeFiles, disk: Disk): Promise<Change[]> {
  const changes: Change[] = [];
  // A file that cannot be read or parsed is left to its reader, which explains the problem.
  const exists = (path: string) => disk.exists(path).catch(() => false);
  const readText = async (path: string) => (await disk.read(path).catch(() => null))?.toString();
  const readJson = async (path: string) => {
    const parsed = v.safeParse(v.pipe(v.string(), v.parseJson(), v.looseObject({})), await readText(path));
    return parsed.success ? parsed.output : null;
  };
  const writeJson = (path: string, value: object) =>
    changes.push({ kind: "write", path, text: `${JSON.stringify(value)}\n` });
  const move = async (path: string, to: string) => (await exists(path)) && changes.push({ kind: "move", path, to });

  // force-quorum keeps the former state in a subdirectory, which may have another one.
  for (let dir = stateDir; await exists(dir); dir = join(dir, formerStateName)) {
    // In the state directory itself, pgbackrest.conf keeps its path. If the target exists, that name is a link to it.
    const keepsConfig = dir === stateDir || (await exists(join(dir, secretsDirectory, "pgbackrest.conf")));
    for (const name of keepsConfig ? secretFiles : [...secretFiles, "pgbackrest.conf"]) {
      const partial = temporaryPath(join(dir, name));
      if (await exists(partial)) changes.push({ kind: "remove", path: partial });
      await move(join(dir, name), join(dir, secretsDirectory, name));
    }
  }

  // Up to 0.4.0, base backups also copied the last working parameters.
  if (configFile) {
    const directory = dirname(configFile);
    await move(join(directory, "pg_replica.cluster.state"), join(directory, "pgsql_tmp.pg_replica.state"));
  }

  changes.push(...(await planLifecycle({ stateDir, pgdata }, readText)));

  const settingsFile = join(stateDir, "rejoin.agent");
  const settings = await readJson(settingsFile);
  if (settings !== null && Object.keys(laterSettings).some((name) => !(name in settings)))
    writeJson(settingsFile, { ...laterSettings, ...settings });

  // Up to 0.7.0, the note of the last start had no count of the failures.
  const startFile = join(stateDir, "last-start");
  const start = await readText(startFile);
  if (start && !start.includes(" ")) changes.push({ kind: "write", path: startFile, text: `${start} 1` });
  return changes;
}
