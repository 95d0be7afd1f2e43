/** One round of each measurement: a client writes all the time, something happens, and the client tells how long it took. */
import { setTimeout as delay } from "node:timers/promises";
import { ClusterWriter, type WriterOptions, withClient } from "../../src/cli/demo/cluster-writer.js";
import type { SmallDisk } from "../../test/lab/disk.js";
import type { BarePair } from "./bare-pair.js";
import type { Subject, SubjectNode } from "./subject.js";

export const table = "bench_writes";
const deadlineMs = 120_000;
/** Writes before the fault, so that everything that streams or is cached is as it is in a busy cluster. */
const writesBefore = 50;

/** The id of the first row of the next round: rows of earlier rounds stay. */
let nextId = 1;

interface Hosts {
  /** Called when the client writes, before the fault: it may slow the servers down. @returns what ends that */
  readonly confine?: (() => () => void) | undefined;
}

export interface BareScene extends Hosts {
  readonly pair: BarePair;
}

/** One cluster, and the client that writes to it. */
export interface Scene extends Hosts {
  readonly subject: Subject;
  /** How long the client waits for an answer before it takes a server for silent. */
  readonly clientDeadlineMs: number;
}

/** @returns milliseconds from the fault to the first acknowledged write that was sent after it */
export function postmasterKilled(scene: Scene): Promise<number> {
  return outage(scene, (old) => {
    // Found beforehand, as for the bare pair: looking through the machine's processes is no part of the outage.
    const postmaster = old.postmasterPid();
    if (postmaster === null) throw new Error(`node ${old.name} has no postmaster to kill`);
    return { begin: () => void process.kill(postmaster, "SIGKILL"), heal: () => {} };
  });
}

export function hostKilled(scene: Scene): Promise<number> {
  return outage(scene, (old) => ({ begin: () => old.killHost(), heal: () => old.startHost() }));
}

export function hostSilent(scene: Scene): Promise<number> {
  return outage(scene, (old) => freezing(() => old.freezeHost()));
}

export function serverHung(scene: Scene): Promise<number> {
  return outage(scene, (old) => freezing(() => old.freezeServer()));
}

/** From one moment to the next, as when another program takes all that is free. */
export function diskFilled(scene: Scene, disks: ReadonlyMap<string, SmallDisk>): Promise<number> {
  return outage(scene, ({ name }) => {
    const disk = disks.get(name);
    if (disk === undefined) throw new Error(`node ${name} has no volume of its own`);
    return { begin: () => disk.fill(), heal: () => disk.free() };
  });
}

interface Fault {
  readonly begin: () => Promise<void> | void;
  readonly heal: () => void;
}

function freezing(freeze: () => () => void): Fault {
  let thaw = () => {};
  return {
    begin: () => {
      thaw = freeze();
    },
    heal: () => thaw(),
  };
}

/** The node that failed is back at the end, so that the next round finds all of them. */
async function outage(scene: Scene, faultOf: (old: SubjectNode) => Fault): Promise<number> {
  const old = await scene.subject.steady();
  const fault = faultOf(old);
  const took = await withWriter(clientOf(scene), async (writer, before) => {
    const faultMs = performance.now();
    try {
      await fault.begin();
      return (await firstElsewhere(writer, faultMs, before)).ackedMs - faultMs;
    } finally {
      fault.heal();
    }
  });
  await scene.subject.steady();
  return took;
}

/** @returns milliseconds from the last acknowledgement of the old primary to the first one of the new */
export async function switchedOver(scene: Scene): Promise<number> {
  await beginSegment(scene.subject);
  const old = await scene.subject.steady();
  const took = await withWriter(clientOf(scene), async (writer, before) => {
    const sinceMs = performance.now();
    const command = old.switchOver();
    const gap = await writeGap(writer, sinceMs, before);
    await command;
    return gap;
  });
  // The start of the old primary would make the next round slower, which is that of a bare limit.
  await scene.subject.steady();
  return took;
}

/**
 * A standby gets the segment in which a new timeline begins once more from its first byte, and a commit that waits for that standby
 * waits for all of it. The bare pair's is always next to empty, since the copy that ends each of its rounds begins a new one.
 */
async function beginSegment(subject: Subject): Promise<void> {
  const { name } = await subject.steady();
  const primary = subject.servers.find((server) => server.name === name);
  if (primary === undefined) throw new Error(`the primary ${name} is none of the cluster's servers`);
  await withClient(primary.config, (client) => client.query("SELECT pg_switch_wal()"));
}

export async function bareKilled(scene: BareScene): Promise<number> {
  const { pair } = scene;
  await pair.waitForStreaming();
  const outage = await withWriter(pairClient(scene), async (writer, before) => {
    const faultMs = await pair.killAndPromote(writer);
    return (await firstElsewhere(writer, faultMs, before)).ackedMs - faultMs;
  });
  await pair.swap();
  return outage;
}

export async function bareSwitchedOver(scene: BareScene): Promise<number> {
  const { pair } = scene;
  await pair.waitForStreaming();
  const gap = await withWriter(pairClient(scene), async (writer, before) => {
    const sinceMs = performance.now();
    await pair.shutDownAndPromote();
    return writeGap(writer, sinceMs, before);
  });
  await pair.swap();
  return gap;
}

type Client = Pick<WriterOptions, "servers" | "attemptTimeoutMs" | "leavesSilent"> & Hosts;

function clientOf({ subject, clientDeadlineMs, confine }: Scene): Client {
  return { servers: subject.servers, attemptTimeoutMs: clientDeadlineMs, leavesSilent: true, confine };
}

/** @param measure gets the client, and which start of which server it has written to until now */
async function withWriter<T>(
  { confine, ...client }: Client,
  measure: (writer: ClusterWriter, before: string) => Promise<T>,
): Promise<T> {
  const returning = "pg_postmaster_start_time()";
  const writer = new ClusterWriter({ ...client, table, firstId: nextId, pauseMs: 1, returning });
  let free: (() => void) | undefined;
  writer.start();
  try {
    await waitFor(writer, "the client to write", () => writer.acknowledged.length >= writesBefore);
    free = confine?.();
    // A write that waited meanwhile is no part of a gap.
    const written = writer.acknowledged.length;
    await waitFor(writer, "the client to go on", () => writer.acknowledged.length > written);
    return await measure(writer, writer.last?.returned ?? "");
  } finally {
    free?.();
    await writer.stop();
    nextId += writer.acknowledged.length + writer.indeterminate.length + 1_000_000;
  }
}

/** A server that was started again is another one: what its old processes still acknowledge is not the end of the outage. */
async function firstElsewhere(writer: ClusterWriter, sinceMs: number, before: string): Promise<{ ackedMs: number }> {
  const find = () => writer.acknowledged.find(({ sentMs, returned }) => sentMs >= sinceMs && returned !== before);
  await waitFor(writer, "the client to write on another server than before", () => find() !== undefined);
  return find() as { ackedMs: number };
}

async function writeGap(writer: ClusterWriter, sinceMs: number, before: string): Promise<number> {
  const first = await firstElsewhere(writer, sinceMs, before);
  const last = writer.acknowledged.findLast(({ returned }) => returned === before);
  if (last === undefined) throw new Error("the old primary has acknowledged nothing");
  return first.ackedMs - last.ackedMs;
}

/** Looks only: times come from the client's own notes, so the interval of the looks does not count. */
async function waitFor(writer: ClusterWriter, what: string, done: () => boolean): Promise<void> {
  const untilMs = performance.now() + deadlineMs;
  while (!done()) {
    if (performance.now() > untilMs)
      throw new Error(`waited ${deadlineMs} ms in vain for ${what}; ${writer.describe()}`);
    await delay(10);
  }
}

function pairClient({ pair, confine }: BareScene): Client {
  return { servers: pair.servers.map((server) => ({ name: server.name, config: pair.config(server) })), confine };
}
