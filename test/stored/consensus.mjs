// State directories with Raft logs and snapshots.
import { writeFileSync } from "node:fs";
import { join } from "node:path";
import { primaryCluster, standbyCluster } from "./stories.mjs";

const meta = {
  format: 1,
  nodeName: "a",
  incarnation: "disk-of-a",
  clusterId: "orders",
  systemIdentifier: "7000000000000000001",
  raftId: 1,
};
const nodeState = {
  format: 1,
  pledge: "2.40",
  pointedAt: "2.30",
  promotedUnder: "2.40",
  promotedIn: "boot-1",
  rejoin: "2.20",
  newestTimeline: 3,
};
const nodeStateOf = (release) => ({
  ...nodeState,
  ...(release.isAtLeast("0.10.0") && { suspicion: { cause: "shared-wal", source: "b", lsn: "0/3000100" } }),
});
const config = { voters: [1, 2, 3], votersOutgoing: [1, 2, 4], learners: [5], learnersNext: [4], autoLeave: true };
const term = 2;

/** Asks the release's decoder, which lists them when it meets another. */
async function entryKinds(release) {
  const error = await release.call("decodeCommand", Buffer.from('{"type": ""}')).catch((error) => error);
  return /type: expected one of (.*)/.exec(error.message)[1].split(", ");
}

/** Drops each field that the release's encoder refuses as unknown. */
function encodeKnown(encode, command) {
  for (;;) {
    try {
      return encode(command);
    } catch (error) {
      const path = /: (\S+): expected no such field/.exec(error.message)?.[1].match(/\w+/g);
      if (!path) throw error;
      delete path.slice(0, -1).reduce((value, key) => value[key], command)[path.at(-1)];
    }
  }
}

/** Returns the entries, and by index the snapshot that the release would take after each. */
async function play(release, story) {
  const names = ["encodeCommand", "decodeCommand", "applyCommand", "encodeState", "emptyControlState"];
  const [encode, decode, apply, save, empty] = await Promise.all(names.map((name) => release.get(`${name}@control/`)));
  const kinds = await entryKinds(release);
  const entries = [
    { term: 1, index: 1, type: "config", config },
    { term, index: 2, type: "noop" },
  ];
  const states = {};
  let state = empty();
  for (let next = story.next(); !next.done; next = story.next(state)) {
    const { isRefused = false, ...body } = JSON.parse(JSON.stringify(next.value));
    if (!kinds.includes(body.type)) continue;
    const index = entries.length + 1;
    const data = encodeKnown(encode, { ...body, atMs: 1_800_000_000_000 + index * 1000, by: "a" });
    const applied = apply(state, decode(data), { term, index });
    if (applied.outcome.ok === isRefused) throw new Error(`${body.type}: ${JSON.stringify(applied.outcome)}`);
    state = applied.state;
    entries.push({ term, index, type: "data", data });
    states[index] = Buffer.from(save(state)).toString();
  }
  return { entries, states };
}

/** @param snapshot is taken after the entries have been written */
async function writeStateDir(release, dir, entries, snapshot) {
  await release.call("formatStateDir", dir, meta);
  await release.call("writeNodeState@storage/", dir, nodeStateOf(release));
  const storage = await release.call("openRaftStorage", dir);
  const hardState = (commit) => ({ term, vote: 1, commit });
  // A former leader's entry, which the next batch overwrites.
  await storage.persist({ hardState: hardState(0), entries: [entries[0], { ...entries[1], term: 1 }], mustSync: true });
  for (const entry of entries.slice(1))
    await storage.persist({ hardState: hardState(entry.index), entries: [entry], mustSync: true });
  if (snapshot) await storage.compact(snapshot);
  await storage.close();
}

const snapshotAt = (index, states) => ({ index, term, config, data: Buffer.from(states[index]) });

async function writeCluster(release, root, story) {
  const { entries, states } = await play(release, story);
  const snapshotIndex = entries.length - 4;
  await writeStateDir(release, join(root, "whole"), entries);
  await writeStateDir(release, join(root, "compacted"), entries, snapshotAt(snapshotIndex, states));
  writeFileSync(join(root, "states.json"), JSON.stringify(states));
  return {
    meta,
    nodeState: nodeStateOf(release),
    config,
    hardState: { term, vote: 1, commit: entries.length },
    snapshotIndex,
  };
}

/** As in "promote.loss". */
async function optionalFieldsOf(release) {
  const isSchema = release.isAtLeast("0.10.0");
  const kinds = Object.entries(await release.get(isSchema ? "coreEntries" : "commandVersions"));
  const isOptional = ([path, field]) => (isSchema ? field.type === "optional" : path !== "command");
  return kinds.flatMap(([kind, fields]) =>
    Object.entries(fields)
      .filter(isOptional)
      .map(([path]) => `${kind}.${path}`),
  );
}

export async function cluster(release, root) {
  const optionalFields = await optionalFieldsOf(release);
  return {
    ...(await writeCluster(release, root, primaryCluster(release))),
    kinds: await entryKinds(release),
    optionalFields,
  };
}

export function formerStandbyCluster(release, root) {
  return release.isAtLeast("0.3.0") ? writeCluster(release, root, standbyCluster()) : null;
}

/** force-quorum is killed while it moves the old files away, and while it moves the new ones in. */
export async function forceQuorum(release, root) {
  const { entries, states } = await play(release, primaryCluster(release));
  const next = { snapshot: snapshotAt(4, states), hardState: { term: 3, vote: 0, commit: 4 } };
  const newMeta = { ...meta, clusterId: "refounded" };
  for (const [name, lastStep] of Object.entries({ away: "meta is away", in: "meta is in" })) {
    const killed = new Error("killed");
    const step = (done) => {
      if (done === lastStep) throw killed;
    };
    await writeStateDir(release, join(root, name), entries.slice(0, 3));
    const error = await release.call("refoundStateDir", join(root, name), newMeta, next, step).catch((error) => error);
    if (error !== killed) throw error ?? new Error(`force-quorum has no step "${lastStep}"`);
  }
  return { meta, newMeta, nodeState: nodeStateOf(release), hardState: next.hardState, state: states[4] };
}
