/** Records the machine that a node runs on, and stops a copy of its files on another one. Only the resolver is contacted. */
import { existsSync } from "node:fs";
import { readdir } from "node:fs/promises";
import { BlockList, isIP, SocketAddress } from "node:net";
import { hostname, networkInterfaces } from "node:os";
import { join } from "node:path";
import { isDeepStrictEqual } from "node:util";
import type { AgentConfig } from "../../control/config/agent-config.js";
import { enrollAgain } from "../../control/diagnosis/exclusion.js";
import { isElsewhere, type Location, type Machine } from "../../control/membership/location.js";
import { type Finding, findingOf, restartBlocker } from "../../control/values/findings.js";
import { parseConninfo } from "../../postgres/client/conninfo.js";
import { readSavedNode } from "../../postgres/prepare/saved-node.js";
import { readText } from "../../storage/limited-read.js";
import { detachingFile, readLocation, writeLocation } from "../../storage/location.js";
import { Queue } from "../../storage/queue.js";
import { addressesOf } from "../../transport/lookup.js";
import { AgentError } from "../errors.js";

export type LocatedNode = Pick<AgentConfig, "nodeId" | "peers" | "advertiseDsn" | "stateDir"> & {
  readonly pgdata: string;
};

const noMac = "00:00:00:00:00:00";
const writes = new Queue();

export function advertisedHost({ nodeId, peers, advertiseDsn }: Omit<LocatedNode, "pgdata">): string | undefined {
  return peers.find(({ name }) => name === nodeId)?.host ?? parseConninfo(advertiseDsn).get("host");
}

function copyFinding(name: string, problem: string, fix: string): Finding {
  return findingOf({ hasLostAddress: true }, restartBlocker("address", name, problem, fix));
}

/** Returns why the node must not contact anyone from this machine, or null. */
export async function findCopy(node: LocatedNode): Promise<Finding | null> {
  const name = node.nodeId || readSavedNode(node.pgdata)?.name || "";
  if (existsSync(detachingFile(node.stateDir))) {
    const problem = `this copy of node "${name}" has not finished becoming a cluster of its own`;
    return copyFinding(name, problem, 'Run "pg_replica confirm-copy" again.');
  }
  // An emptied data directory has lost both the record and the configuration.
  const last = (await readLocation(node.stateDir)) ?? readSavedNode(node.pgdata)?.location;
  const host = advertisedHost(node) ?? last?.host;
  if (host === undefined || !(last ? await hasLeft(last, host) : isSetUpElsewhere(host))) return null;
  const problem = `node "${name}" may be a copy: its files come from the machine at ${host}, and this one does not have that address`;
  return copyFinding(name, problem, describeChoices(node, host));
}

function describeChoices({ pgdata, stateDir }: LocatedNode, host: string): string {
  if (!existsSync(join(stateDir, "meta"))) return "Set up this machine again, as a new node with its own address.";
  const isWitness = pgdata === stateDir;
  const copy = isWitness ? "disable its service" : 'run "pg_replica confirm-copy"';
  const own = interfaces().filter(({ address }) => isIP(host) === 0 || isIP(address) === isIP(host));
  const address = (own.length === 1 && own[0]?.address) || "NEW_ADDRESS";
  const move = isSetUp() ? `run "pg_replica setup --address ${address}"` : "change its address in pg_replica.peers";
  const network = own.length === 0 ? "If its network is not up yet, the node starts by itself afterwards. " : "";
  return `${network}If it is a copy, ${copy}. If it has moved and the original is gone, ${move}, or run "pg_replica confirm-move" to keep the address.`;
}

/** The advice for a node that must not go on under its identity, in the terms of the way in which it was installed. */
export function describeNewIdentity(stateDir: string): string {
  const manual = `stop the node, move "${stateDir}" aside, and start the node`;
  const steps = isContainer() ? "start this container again with an empty volume" : manual;
  return `This node must join again as a new member. When the other nodes have a majority, ${isSetUp() ? enrollAgain : steps}.`;
}

async function hasLeft(last: Location, host: string): Promise<boolean> {
  if (last.addresses.length === 0) return false;
  const machine = await observeMachine();
  // The first call spares an ordinary start the wait for a resolver.
  return isElsewhere(last, host, machine, []) && isElsewhere(last, host, machine, await resolveHost(host));
}

/**
 * For a node whose record is missing or damaged. `setup` accepts only an IP address that the machine has. An operator may have
 * replaced it with that of a NAT gateway since, so only another address on the machine's own subnet counts.
 */
function isSetUpElsewhere(host: string): boolean {
  if (isIP(host) === 0 || !isSetUp()) return false;
  const own = interfaces();
  const subnets = new BlockList();
  for (const { address, cidr } of own) {
    if (cidr !== null) subnets.addSubnet(address, Number(cidr.split("/")[1]), familyOf(address));
  }
  return subnets.check(host, familyOf(host)) && !own.some(({ address }) => address === canonical(host));
}

/** @throws AgentError */
export async function refuseOtherMachine(config: AgentConfig): Promise<void> {
  const copy = await findCopy({ ...config, pgdata: config.server.pgdata });
  if (copy !== null) throw new AgentError("copied", copy.problem, copy.fix);
}

/** Repeats the check on a running node, whose address may have come up or gone since its start. */
export async function checkForClonedMachine(config: AgentConfig): Promise<Finding[]> {
  const copy = await findCopy({ ...config, pgdata: config.server.pgdata });
  if (copy !== null) return [copy];
  await recordLocation(config);
  return [];
}

export interface LostAddress {
  readonly host: string;
  /** The address that the same interface has now, if there is just one. */
  readonly successor: string | undefined;
  /** True if that interface is down or has no address. */
  readonly isInterfaceDown: boolean;
}

/** Says what became of the address that this machine had for the node. Returns null if the machine still has it, or never did. */
export async function findLostAddress(node: Omit<LocatedNode, "pgdata">): Promise<LostAddress | null> {
  const last = await readLocation(node.stateDir);
  const [had] = last?.addresses ?? [];
  if (last === null || had === undefined || last.host !== advertisedHost(node)) return null;
  const own = interfaces();
  if (own.some(({ address }) => last.addresses.includes(address))) return null;
  const others = own.filter(({ address, mac }) => last.macs.includes(mac) && isIP(address) === isIP(had));
  const { macs } = await observeMachine();
  return {
    host: last.host,
    successor: others.length === 1 ? others[0]?.address : undefined,
    isInterfaceDown: others.length === 0 && last.macs.some((mac) => macs.includes(mac)),
  };
}

export function recordLocation(config: AgentConfig): Promise<Location | null> {
  return writes.run(async () => {
    const last = await readLocation(config.stateDir);
    const host = advertisedHost(config);
    if (host === undefined) return last;
    const now = await locate(host);
    // A failed lookup or a missing address must not erase what is known.
    if (isDeepStrictEqual(now, last) || (last?.host === host && now.addresses.length === 0)) return last;
    // The volume may be full. The next check tries again.
    await writeLocation(config.stateDir, now).catch(() => undefined);
    return now;
  });
}

/** Describes this machine as the home of a node that advertises `host`. */
export async function locate(host: string): Promise<Location> {
  const isName = isIP(host) === 0 && host !== "localhost";
  // A new container is a new machine with a new address, and its name may lead to the old one for a while.
  const resolved = isName && isContainer() ? [] : await resolveHost(host);
  // Debian's /etc/hosts maps the machine's own name to this address, on a clone too.
  const isOwnName = isName && resolved.includes("127.0.1.1");
  const route = isOwnName ? /^(\S+)\t0{8}\t/m.exec(await readLine("/proc/net/route"))?.[1] : undefined;
  const own = interfaces().filter(({ address, device }) => resolved.includes(address) || device === route);
  const macs = own.map(({ mac }) => mac).filter((mac) => mac !== noMac);
  return { host, addresses: own.map(({ address }) => address), macs, ...(await machineNames()) };
}

async function observeMachine(): Promise<Machine> {
  const devices = await readdir("/sys/class/net").catch(() => []);
  const macs = await Promise.all(devices.map((device) => readLine(`/sys/class/net/${device}/address`)));
  const up = interfaces();
  return {
    addresses: up.map(({ address }) => address),
    macs: [...macs, ...up.map(({ mac }) => mac)],
    ...(await machineNames()),
  };
}

async function machineNames() {
  return { hostname: hostname(), machineId: await readLine("/etc/machine-id") };
}

/** Leaves out the loopback and link-local addresses, which a clone may have too. */
function interfaces() {
  try {
    return Object.entries(networkInterfaces())
      .flatMap(([device, all = []]) => all.map((address) => ({ ...address, device })))
      .filter(({ address }) => !/^(127\.|::1$|fe80:|169\.254\.)/.test(address));
  } catch {
    // A service with RestrictAddressFamilies may be unable to list them.
    return [];
  }
}

async function resolveHost(host: string): Promise<readonly string[]> {
  return isIP(host) === 0 ? ((await addressesOf(host)) ?? []) : [canonical(host)];
}

function isContainer(): boolean {
  const marks = ["/usr/local/bin/pg_replica-entrypoint", "/.dockerenv", "/run/.containerenv"];
  return !isSetUp() && ("KUBERNETES_SERVICE_HOST" in process.env || marks.some(existsSync));
}

const isSetUp = () => existsSync("/etc/pg_replica/setup.json");
const familyOf = (address: string) => (isIP(address) === 4 ? "ipv4" : "ipv6");
const canonical = (address: string) => new SocketAddress({ address, family: familyOf(address) }).address;
const readLine = async (path: string) => (await readText(path).catch(() => "")).trim();
