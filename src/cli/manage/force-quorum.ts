/** `force-quorum`: turns a stopped node into a single-node cluster after the majority is permanently lost. */

import { randomBytes, randomUUID } from "node:crypto";
import { existsSync, readdirSync } from "node:fs";
import { join, resolve } from "node:path";
import { decodeCommand, decodeState, encodeState } from "../../control/consensus/codec.js";
import { applyCommand } from "../../control/consensus/state.js";
import { isOutdated } from "../../control/generation/rules.js";
import { forceQuorum } from "../../control/membership/force-quorum.js";
import type { ControlState } from "../../control/state/control-state.js";
import { emptyControlState } from "../../control/state/control-state.js";
import { parseToken } from "../../control/values/token.js";
import { isRejoinPending } from "../../lifecycle/record.js";
import { lastConfigFile, readStateDirectory } from "../../postgres/config/settings.js";
import { readControlFile } from "../../postgres/formats/control-file.js";
import { serversIn } from "../../postgres/os/processes.js";
import type { Configuration, PersistentState, Snapshot } from "../../raft/types.js";
import {
  finishRefounding,
  formerStateName,
  isHalfRefounded,
  lockStateDir,
  migrateLocked,
  openRaftStorage,
  type RefoundStep,
  readMeta,
  readNodeState,
  readSuperseded,
  refoundStateDir,
} from "../../storage/index.js";
import { readLifecycle } from "../../storage/lifecycle-file.js";
import { requireDirectory } from "../client/agent-client.js";
import { CliError } from "../errors.js";
import { cliFeatures } from "../features.js";
import { findNodeBindir } from "../node/bindir.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { describeLosses, findSurvivors, nodeCredentials, refuseOthers } from "./survivors.js";

const agentTimeoutMs = 5000;

const nextSteps = `
Next steps:
  1. Start this node.
  2. Join the others. If "pg_replica setup" created the cluster, run "pg_replica token create" here and
     "pg_replica setup --join TOKEN" there, once for each machine.
  3. If addresses have changed, give the clients the new "pg_replica uri".
  4. Replace the credentials if an abandoned machine still has them and does not rejoin; see "pg_replica rotate --help".
See docs/operating/troubleshooting.md#the-majority-is-permanently-lost.`;

export interface ForceQuorumFlags {
  readonly pgdata: string;
  readonly bindir?: string;
  readonly configFile?: string;
  readonly stateDir?: string;
  readonly revokePoolerKeys?: boolean;
  readonly yes?: boolean;
  readonly dryRun?: boolean;
}

export async function runForceQuorum(
  flags: ForceQuorumFlags,
  terminal: Terminal,
  onStep: RefoundStep = () => {},
): Promise<void> {
  const pgdata = resolve(flags.pgdata);
  await requireDirectory(pgdata);
  const bindir = findNodeBindir(pgdata, flags.bindir);
  const place = { pgdata, bindir, configFile: flags.configFile ?? lastConfigFile(pgdata) };
  const stateDir = flags.stateDir === undefined ? await readStateDirectory(place) : resolve(flags.stateDir);
  if (serversIn(pgdata).length > 0) {
    throw new CliError(
      "running",
      `a server is running in ${pgdata}`,
      "Stop the server and its service, then run this command again.",
    );
  }
  if (flags.dryRun === true && (await isHalfRefounded(stateDir))) {
    terminal.print(`would do: finish an interrupted run: ${pgdata} becomes a cluster of its own`);
    return;
  }
  if (await finishRefounding(stateDir)) {
    terminal.print(`finished an interrupted run: ${pgdata} is a cluster of its own`);
    terminal.print(nextSteps);
    return;
  }
  const meta = await readMeta(stateDir);
  if (meta === null || meta.raftId === 0) {
    throw new CliError(
      "no-node",
      `${stateDir} does not belong to a cluster member`,
      "Name the data directory of a member.",
    );
  }
  await refuseSuperseded(stateDir);
  // Wait for the lock. The agent of a recently stopped server may still be voting, and releases it on request.
  const lock = await lockStateDir(stateDir, agentTimeoutMs);
  try {
    const { initial, state } = await readState(stateDir);
    // Only now have the files of an earlier release been converted.
    refuseHalfRejoined(stateDir);
    const own = state.members.find(({ id }) => id === meta.raftId);
    const config = lastConfiguration(initial);
    if (own === undefined || !config.voters.includes(own.id)) {
      throw new CliError(
        "no-voter",
        `${meta.nodeName} is not a voter in its last known cluster membership`,
        "Run pg_replica force-quorum on the data directory of a voter.",
      );
    }
    const others = state.members.filter(({ id }) => id !== own.id);
    const survivors = await findSurvivors(others, own.name, await nodeCredentials(place));
    refuseOthers(state, config.voters, survivors);
    const gone = others.map(({ name }) => name);
    terminal.print(
      `${own.name} will become the primary of a new single-node cluster. Abandoned nodes: ${gone.join(", ")}.`,
    );
    terminal.print(
      "Data that only those nodes have will be lost. They must be down now and must never be started unchanged: two of",
    );
    terminal.print(
      "them could continue as the old cluster, with a second primary. Move their data directories aside before they join again.",
    );
    terminal.print("Until another node has joined, new commits will have a single copy.");
    for (const line of describeLosses(state, own, readControlFile(pgdata), survivors)) terminal.print(line);
    if (await hasMissedGeneration(state, own.id, stateDir)) {
      terminal.print(
        `${own.name} has missed the last restore or upgrade, so its server stays down until pg_replica restore replaces its data.`,
      );
    }
    for (const feature of cliFeatures.parts) {
      for (const line of feature.describeForceQuorum?.(state, flags.revokePoolerKeys === true) ?? [])
        terminal.print(line);
    }
    if (flags.dryRun === true) return;
    await confirm(
      terminal,
      `make a new cluster of ${own.name} alone, and abandon ${gone.join(", ")}`,
      flags.yes === true,
    );
    await replaceState(
      stateDir,
      { ...meta, clusterId: randomUUID(), incarnation: randomBytes(8).toString("hex") },
      initial,
      state,
      flags.revokePoolerKeys,
      onStep,
    );
  } finally {
    await lock.release();
  }
  terminal.print(`done; the former state is kept in ${join(stateDir, formerStateName)}`);
  terminal.print(nextSteps);
}

async function hasMissedGeneration({ generation }: ControlState, id: number, stateDir: string): Promise<boolean> {
  if (generation === undefined || generation.holders.includes(id)) return false;
  const { pointedAt, promotedUnder } = await readNodeState(stateDir);
  return isOutdated(generation.token, { pointedAt: parseToken(pointedAt), promotedUnder: parseToken(promotedUnder) });
}

async function replaceState(
  stateDir: string,
  meta: NonNullable<Awaited<ReturnType<typeof readMeta>>>,
  { hardState, snapshot: before, entries }: PersistentState,
  state: ControlState,
  revokesPoolerKeys: boolean | undefined,
  onStep: RefoundStep,
): Promise<void> {
  const { clusterId, incarnation, raftId: selfId } = meta;
  // This index is above any that the old cluster can have committed with this node's vote.
  const index = (entries.at(-1)?.index ?? before.index) + 1;
  const term = Math.max(hardState.term, entries.at(-1)?.term ?? 0, before.term) + 1;
  const next = forceQuorum(state, { selfId, incarnation, clusterId, index, atMs: Date.now(), revokesPoolerKeys });
  const config = { voters: [selfId], votersOutgoing: [], learners: [], learnersNext: [], autoLeave: false };
  const snapshot: Snapshot = { index, term, config, data: encodeState(next) };
  await refoundStateDir(stateDir, meta, { snapshot, hardState: { term, vote: 0, commit: index } }, onStep);
}

/** Refuses if another survivor has replaced this cluster, since one database would then have two clusters. */
async function refuseSuperseded(stateDir: string): Promise<void> {
  const why = await readSuperseded(stateDir);
  if (why === null) return;
  throw new CliError("superseded", why, "Join that cluster: pg_replica join on this node or on an empty directory.");
}

function refuseHalfRejoined(stateDir: string): void {
  const staging = join(stateDir, "staging");
  const isHalf = isRejoinPending(readLifecycle(stateDir)) || (existsSync(staging) && readdirSync(staging).length > 0);
  if (!isHalf) return;
  throw new CliError(
    "half-rejoined",
    "this node has a pending rejoin, so its data may differ from the cluster's",
    "Choose another survivor.",
  );
}

/** Applies the whole log, committed or not, because the other nodes may have acted on it. */
export async function readState(stateDir: string): Promise<{ initial: PersistentState; state: ControlState }> {
  await migrateLocked({ stateDir });
  const storage = await openRaftStorage(stateDir);
  const { initial } = storage;
  await storage.close();
  const { snapshot, entries } = initial;
  let state = snapshot.data.length > 0 ? decodeState(snapshot.data) : emptyControlState();
  for (const entry of entries) {
    if (entry.type === "data") state = applyCommand(state, decodeCommand(entry.data), entry).state;
  }
  return { initial, state };
}

function lastConfiguration({ snapshot, entries }: PersistentState): Configuration {
  return entries.reduce((config, entry) => (entry.type === "config" ? entry.config : config), snapshot.config);
}
