/** Decides whether a running Patroni cluster can be moved, and what the operator should know before. No I/O. */

import { listToInherit } from "../../control/durability/inherited-list.js";
import { type ConfigDocument, nodeConfig } from "../../control/state/config.js";
import { CliError } from "../errors.js";
import { isNeverPromoted } from "../node/first-node.js";
import type { Member } from "./api.js";
import type { Conversion } from "./convert.js";
import { canConfirm } from "./failover.js";
import type { ServerFacts } from "./server-facts.js";
import type { Entry } from "./source.js";
import { memberSlot } from "./takeover.js";

export type NamedMember = Member & { readonly nodeId: string };

export interface Cluster {
  readonly primary: NamedMember;
  readonly standbys: readonly NamedMember[];
  readonly document: ConfigDocument;
  readonly server: ServerFacts;
}

const refuse = (cause: string, hint: string) =>
  new CliError("not-movable", `cannot move this cluster from Patroni: ${cause}`, hint);

const runningStates = ["streaming", "running", "in archive recovery"];

export const isSynchronous = ({ role }: Member) => /^(sync|quorum)_standby$/.test(role);

/** @throws CliError */
export function requireSupported(local: Entry, dynamic: Entry): void {
  if (dynamic.at("standby_cluster").children().length > 0) {
    const hint = 'Move its upstream, and create a new standby cluster with "pg_replica setup --follow".';
    throw refuse("it is a standby cluster", hint);
  }
  if (local.at("citus").exists) throw refuse("it is part of a Citus cluster", "pg_replica does not support Citus.");
  if (local.at("restapi.keyfile_password").exists) {
    const hint = 'Decrypt it with "openssl pkey", remove restapi.keyfile_password, and reload Patroni.';
    throw refuse("the key of its REST API has a password", hint);
  }
}

/** @throws CliError for what would otherwise fail after Patroni has stopped */
export function requireMovable(cluster: Cluster): void {
  const { primary, standbys, document, server } = cluster;
  const down = standbys.find(({ state }) => !runningStates.includes(state));
  if (down !== undefined)
    throw refuse(
      `member "${down.name}" is in state "${down.state}"`,
      "Wait for it, repair it, or stop its Patroni to leave it out.",
    );
  if (isNeverPromoted(nodeConfig(document, primary.nodeId).parameters["pg_replica.tags"] ?? ""))
    throw refuse(
      `the primary "${primary.name}" is tagged nofailover`,
      'Run "patronictl switchover", or remove the tag.',
    );
  if (server.brokenLine !== null)
    throw refuse(`the server could not restart, because ${server.brokenLine} is invalid`, "Correct that rule.");
  // A standby stops replaying once its primary has a higher limit.
  const restart = `"patronictl restart ${document.name ?? "CLUSTER"} --role replica"`;
  if (standbys.length > 0 && server.hasFewSenders && !server.rising.includes("max_wal_senders"))
    throw refuse("max_wal_senders is below 10", `Run "patronictl edit-config -p max_wal_senders=10" and ${restart}.`);
  const behind = standbys.find(({ pending_restart }) => pending_restart);
  if (behind !== undefined && server.rising.length > 0)
    throw refuse(`member "${behind.name}" needs a restart to change ${server.rising.join(", ")}`, `Run ${restart}.`);
  const list = listToInherit(server.list);
  if (list === null || (list.names !== "*" && eligibleOf(cluster).length >= list.acks)) return;
  throw refuse(
    `commits wait for ${list.acks} of ${list.names}, but too few standbys can confirm them under pg_replica`,
    "Start a standby that has none of the tags nosync, nofailover and replicatefrom, or remove those tags from one.",
  );
}

function eligibleOf({ standbys, document }: Cluster): NamedMember[] {
  return standbys.filter(({ nodeId }) => canConfirm(nodeConfig(document, nodeId).parameters));
}

/**
 * Returns the standbys that confirm commits only while a synchronous one restarts. As under quorum.strict, a standby that is
 * tagged nosync does so if no other can.
 *
 * For example, if commits wait for b, and c is tagged nosync, the list becomes `FIRST 1 (b, c)` until b has moved.
 */
export function standInsOf(cluster: Cluster): string[] {
  const acks = listToInherit(cluster.server.list)?.acks ?? 0;
  const synchronous = cluster.standbys.filter(isSynchronous);
  if (acks === 0 || synchronous.length !== acks) return [];
  const eligible = eligibleOf(cluster).filter((member) => !isSynchronous(member));
  const direct = cluster.standbys.filter((member) => !isSynchronous(member) && !member.tags.replicatefrom);
  return (eligible.length > 0 ? eligible : direct).map(({ name }) => name);
}

/** A WAL sender has Patroni's slot and ours for a while, and a standby has two slots that guard the copies of others. */
export function neededSlots({ standbys, server }: Cluster): number {
  return server.slots.length + standbys.length + 3;
}

export function describeCluster(cluster: Cluster): Record<string, string[]> {
  const { primary, standbys, document, server } = cluster;
  const members = [primary, ...standbys];
  const tagsOf = ({ nodeId }: NamedMember) => nodeConfig(document, nodeId).parameters["pg_replica.tags"];
  const isOwn = ({ name }: { name: string }) => members.some((member) => memberSlot(member.name) === name);
  const slots = server.slots.filter((slot) => !isOwn(slot));
  const missing = ["", "Add two nodes.", "Add a witness, because two nodes have no majority once one is lost."];
  return {
    Members: members.map((member) => [`${member.name} (${member.role})`, tagsOf(member)].filter(Boolean).join(": ")),
    Slots: [
      ...slots.map(({ name, type, isActive }) => `${name} (${type}${isActive ? "" : ", not in use"}) is kept`),
      ...(server.slots.some(isOwn) ? ["Patroni's slot for a member is dropped when that member has moved"] : []),
    ],
    Commits: describeCommits(cluster),
    Failover: [`None until the standbys have moved. ${missing[members.length] ?? ""}`.trim()],
  };
}

function describeCommits(cluster: Cluster): string[] {
  const list = listToInherit(cluster.server.list);
  const restart = "pause while this server restarts";
  if (list === null) return [`${restart}; they will then wait for a standby as soon as one has moved`];
  const standIns = standInsOf(cluster);
  const lines = [`${restart}, and keep waiting for ${list.acks === 1 ? "one standby" : `${list.acks} standbys`}`];
  if (standIns.length > 0)
    return [...lines, `${standIns.join(" or ")} confirms them while a synchronous standby restarts`];
  return cluster.standbys.length > list.acks ? lines : [...lines, "pause again while each standby restarts"];
}

/** The reasons that concern only a move by hand, or that ask for nothing. */
const harmless = ["not needed", "always enabled", "derived from", "stays in", "put passwords in"];

export function describeConversion({ unmapped, notes }: Conversion): Record<string, string[]> {
  const lost = unmapped.filter(
    ({ path, reason }) =>
      !harmless.some((start) => reason.startsWith(start)) && !/^(pause|postgresql\.authentication\..*)$/.test(path),
  );
  return {
    "Not kept": [...new Set(lost.map(({ path, reason }) => `${path}: ${reason}`))],
    Review: notes.map((note) => note.replace("Remove that line", "Unset it")),
  };
}
