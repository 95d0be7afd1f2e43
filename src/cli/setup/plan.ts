/** Decides what `setup` will do, from its options, the record of an earlier run and the machine. Changes nothing. */
import { existsSync, readdirSync, statSync } from "node:fs";
import { join } from "node:path";
import { credentialsDirectory } from "../../agent/adapters/provisioning/files.js";
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { requireFreePort } from "../../transport/index.js";
import { sha256, type TokenContents } from "../../transport/join-token.js";
import { isCertifiableHost, isCertifiableName } from "../../transport/pki.js";
import { CliError } from "../errors.js";
import { findBindir } from "../node/bindir.js";
import { refuseInitdbOptions } from "../node/initdb-options.js";
import { holdsServer } from "../node/preconditions.js";
import { findAdoptedServer } from "./adoption.js";
import { hasDatabase } from "./data-directory.js";
import { debianClusters, isActive, isUnused } from "./debian.js";
import type { SetupFlags } from "./flags.js";
import { defaultAddress, defaultNodeId, requireOwnAddress, serverAccount } from "./host.js";
import { nodeEnvironmentFile, type Plan, witnessDirectory, witnessEnvironmentFile } from "./layout.js";
import { emptyHint, readLocalNode } from "./local-node.js";
import { isManagedSetting } from "./node-flags.js";
import { askServerUser } from "./steps.js";
import { requireUsableWalDirectory } from "./wal-directory.js";

export const startOverHint = 'To set up this machine differently, see "Starting over" in docs/setup/install.md.';

export async function makePlan(flags: SetupFlags, token: TokenContents | null, saved: Plan | null): Promise<Plan> {
  requireOwnSettings(flags.set ?? {});
  if (saved === null) return planNode(flags, token, null);
  if (isFinal(saved)) {
    requireSameNode(flags, saved);
    // With a token of its own cluster, a standby cluster's first node is a member like any other.
    const role = saved.role === "follower" && token !== null && flags.follow === undefined ? "standby" : saved.role;
    return saved.isCreated ? planPlace(flags, { ...saved, role }) : saved;
  }
  if (saved.isCreated && token === null) {
    throw new CliError(
      "no-data",
      `the data directory "${saved.pgdata}" of node "${saved.nodeId}" is empty or missing`,
      emptyHint,
    );
  }
  // The options of the interrupted run still apply unless they are given again.
  const { nodeId, address, raftPort, httpPort, pgdata, bindir, port, set, name } = saved;
  const keepsServer = saved.role !== "witness" && flags.witness !== true && typeof flags.adopt !== "string";
  const earlier: Partial<SetupFlags> = {
    nodeId,
    address,
    raftPort,
    httpPort,
    ...(saved.site && { site: saved.site }),
    ...(saved.role === "witness" && { witness: true }),
    ...(keepsServer && (saved.adopt || flags.adopt === undefined) && { pgdata, bindir, port, set }),
    ...(saved.adopt && !saved.isCreated && { adopt: true }),
    ...(name !== undefined && (token === null || flags.follow !== undefined) && { name }),
  };
  const isNew = keepsServer && flags.adopt === undefined;
  return planNode({ ...earlier, ...flags, ...(isNew && databaseFlags(flags, token, saved)) }, token, saved);
}

/** An existing node's configuration says where it is, because the operator may have edited that. The options move it. */
async function planPlace(flags: SetupFlags, saved: Plan): Promise<Plan> {
  const node = await readLocalNode(saved.pgdata);
  // The configuration is missing while an emptied data directory is being cloned.
  const now = node.nodeId === "" ? saved : node;
  const host = node.peers.find(({ name }) => name === saved.nodeId)?.host ?? saved.address;
  const { address = host, port = now.port, raftPort = now.raftPort, httpPort = now.httpPort } = flags;
  const plan = { ...saved, address, port, raftPort, httpPort };
  if (address !== host) await requireIdentity(plan);
  const held = [now, saved].flatMap((ports) => [
    ports.raftPort,
    ports.httpPort,
    ...(node.isWitness ? [] : [ports.port]),
  ]);
  await requireFreePorts({ ...plan, debianCluster: undefined }, held);
  return plan;
}

/** The options of initdb are repeated only as a whole, so that a mistaken one can be left out. */
function databaseFlags(flags: SetupFlags, token: TokenContents | null, saved: Plan): Partial<SetupFlags> {
  const initdb = flags.initdb ?? (token === null ? saved.initdb : undefined);
  const waldir = flags.waldir ?? saved.waldir;
  return {
    ...(initdb && { initdb }),
    ...(waldir && { waldir }),
    ...(saved.memorySizing === false && { memorySizing: false }),
  };
}

/** True if the node's identity and credentials can no longer change. */
export function isFinal({ isCreated, role, adopt, pgdata }: Plan): boolean {
  if (isCreated) return role === "witness" || !isEmpty(pgdata);
  return role === "first" && !adopt && hasDatabase(pgdata);
}

async function planNode(flags: SetupFlags, token: TokenContents | null, saved: Plan | null): Promise<Plan> {
  if (saved === null) requireNoOtherNode();
  const tokenId = token === null ? saved?.tokenId : joinTokenId(sha256(token.secret));
  const startsStandbyCluster = token === null ? saved?.role === "follower" : flags.follow !== undefined;
  // Such a node can be checked with --dry-run before there is a token.
  const isPatroniStandby = flags.move?.patroni?.self.isPrimary === false;
  const role = startsStandbyCluster ? "follower" : roleOf(flags, tokenId !== undefined || isPatroniStandby);
  const draft: Plan = {
    role,
    nodeId: flags.nodeId ?? defaultNodeId(),
    ...(flags.site && { site: flags.site }),
    address: flags.address ?? (await defaultAddress(token?.addresses ?? [])),
    port: flags.port ?? 5432,
    raftPort: flags.raftPort ?? 7400,
    httpPort: flags.httpPort ?? 8008,
    pgdata: role === "witness" ? witnessDirectory : (flags.pgdata ?? join(serverAccount().home, "pg_replica")),
    bindir: role === "witness" ? "" : findInstallation(flags.bindir),
    adopt: flags.adopt !== undefined,
    ...((flags.restore || saved?.restored) && role === "first" && { restored: true }),
    name: flags.name,
    set: flags.set ?? {},
    initdb: flags.initdb,
    waldir: flags.waldir,
    memorySizing: flags.memorySizing,
    tokenId,
    isCreated: false,
    ...flags.move,
  };
  if (draft.adopt) refuseInitdbOptions(draft.initdb, "an adopted database keeps its own");
  else if (draft.restored) refuseInitdbOptions(draft.initdb, "a restored database keeps its own");
  else if (role !== "first") refuseInitdbOptions(draft.initdb, "the first node has created the database");
  if (draft.waldir !== undefined) requireUsableWalDirectory(draft.pgdata, draft.waldir);
  await requireIdentity(draft);
  const isResumed = saved?.pgdata === draft.pgdata && (saved.role === "follower") === startsStandbyCluster;
  if (startsStandbyCluster && (draft.adopt || flags.witness))
    throw new CliError("bad-usage", "a standby cluster cannot begin with --adopt or --witness", startOverHint);
  if (!draft.adopt && !isResumed) requireNewDirectory(draft);
  const plan = draft.adopt ? await planAdoption(draft, flags) : { ...draft, debianCluster: displacedCluster(draft) };
  await requireFreePorts(plan, plan.patroni ? [plan.port, plan.patroni.httpPort] : []);
  return plan;
}

async function planAdoption(draft: Plan, flags: SetupFlags): Promise<Plan> {
  const plan = await findAdoptedServer(draft, flags);
  const { port, replaceCertificate = false } = flags;
  const given = { replaceCertificate, ...(port !== undefined && { port }) };
  return { ...plan, ...(await askServerUser({ kind: "adoptedSettings", plan, flags: given })) };
}

function roleOf({ witness }: SetupFlags, isJoining: boolean): Plan["role"] {
  if (isJoining) return witness ? "witness" : "standby";
  if (!witness) return "first";
  throw new CliError("bad-usage", "a witness cannot be the first node", "Set up a data node first, then add --join.");
}

function findInstallation(given: string | undefined): string {
  const bindir = findBindir(given ?? (process.env.PG_REPLICA_BINDIR || undefined));
  if (existsSync(join(bindir, "pg_replica_libpq"))) return bindir;
  const hint = "Install it for that version of PostgreSQL, or select another version with --bindir.";
  throw new CliError("not-installed", `the pg_replica extension is not installed for "${bindir}"`, hint);
}

async function requireIdentity({ nodeId, address }: Plan): Promise<void> {
  if (!isCertifiableName(nodeId)) {
    throw new CliError(
      "bad-name",
      `invalid node name "${nodeId}"`,
      "Choose a --node-id that does not begin with a dot.",
    );
  }
  if (!isCertifiableHost(address)) {
    throw new CliError(
      "bad-address",
      `invalid address "${address}"`,
      "Give an IP address or host name without a port.",
    );
  }
  await requireOwnAddress(address);
}

function requireOwnSettings(set: Plan["set"]): void {
  const name = Object.keys(set).find(isManagedSetting);
  if (name === undefined) return;
  throw new CliError(
    "bad-usage",
    `--set cannot change "${name}", which setup manages`,
    'See "pg_replica setup --help".',
  );
}

function requireNoOtherNode(): void {
  const file = [nodeEnvironmentFile, witnessEnvironmentFile].find((path) => existsSync(path));
  if (file !== undefined) throw new CliError("is-node", `a node is already configured in "${file}"`, startOverHint);
}

function requireSameNode(flags: SetupFlags, saved: Plan): void {
  const refuse = (detail: string, hint = startOverHint) =>
    new CliError("is-node", `this machine is already set up as node "${saved.nodeId}", ${detail}`, hint);
  const place = ["address", "port", "raftPort", "httpPort"] as const;
  if (!saved.isCreated && place.some((name) => (flags[name] ?? saved[name]) !== saved[name]))
    throw refuse("but has not been started", 'Run "pg_replica setup" without options, and then repeat this command.');
  if (flags.port !== undefined && saved.role === "witness") throw refuse("which is a witness", "Omit --port.");
  for (const name of ["nodeId", "site", "pgdata", "waldir"] as const) {
    const option = name.replace(/[A-Z]/, (letter) => `-${letter.toLowerCase()}`);
    if ((flags[name] ?? saved[name]) !== saved[name])
      throw refuse(name in saved ? `with --${option} ${saved[name]}` : `without --${option}`);
  }
  if (flags.follow !== undefined && !saved.isCreated) throw refuse("with a database of its own");
  if (flags.follow !== undefined && saved.role === "witness")
    throw refuse("which is a witness", "Use --join with a token of its own cluster.");
  if (flags.witness && saved.role !== "witness") throw refuse("which is a data node");
  if (flags.adopt !== undefined && !saved.adopt) throw refuse(`with its own data directory "${saved.pgdata}"`);
  const chosen = Object.entries(flags.initdb ?? {}).find(([name, value]) => saved.initdb?.[name] !== value);
  if (chosen !== undefined) throw refuse(`and --${chosen[0]} cannot be changed in its database`);
  const changed = Object.entries(flags.set ?? {}).find(([name, value]) => saved.set[name] !== value);
  if (changed !== undefined) throw refuse(`with another value of "${changed[0]}"`, 'Use "pg_replica config set".');
}

function isEmpty(directory: string): boolean {
  return !existsSync(directory) || readdirSync(directory).every((name) => name === "lost+found");
}

function requireNewDirectory({ pgdata, role }: Plan): void {
  if (existsSync(pgdata) && !statSync(pgdata).isDirectory()) {
    throw new CliError("not-empty", `"${pgdata}" is not a directory`, "Check -D.");
  }
  if (role !== "witness" && existsSync(join(pgdata, "lost+found"))) {
    throw new CliError("not-empty", `directory "${pgdata}" is a mount point`, "Choose a subdirectory of it with -D.");
  }
  if (`${credentialsDirectory}/`.startsWith(join(pgdata, "/"))) {
    const hint = "Choose another directory with -D.";
    throw new CliError(
      "bad-usage",
      `the data directory cannot contain "${credentialsDirectory}", where keys are kept`,
      hint,
    );
  }
  if (isEmpty(pgdata)) return;
  const hint = `Choose another directory with -D${holdsServer(pgdata) ? ", or add --adopt to keep this database" : ""}.`;
  throw new CliError("not-empty", `directory "${pgdata}" is not empty`, role === "witness" ? startOverHint : hint);
}

/** Returns the unused Debian cluster that has to give up the port. */
function displacedCluster({ port, role }: Plan): string | undefined {
  const cluster =
    role === "witness" ? undefined : debianClusters().find((cluster) => cluster.port === port && isActive(cluster));
  if (cluster === undefined || isUnused(cluster)) return cluster?.id;
  const adopt = role === "first" ? "to make it the first node" : "if it is a standby of the cluster's database";
  throw new CliError(
    "port-in-use",
    `port ${port} belongs to Debian cluster ${cluster.id}, which contains data`,
    role === "follower" ? "Choose another --port." : `Add "--adopt ${cluster.id}" ${adopt}, or choose another --port.`,
  );
}

/** @param held the ports that the node itself may be using */
async function requireFreePorts(plan: Plan, held: readonly number[] = []): Promise<void> {
  const serverPort = plan.role === "witness" ? 0 : plan.port;
  const options = { "--port": serverPort, "--raft-port": plan.raftPort, "--http-port": plan.httpPort };
  const willBeFreed = debianClusters().some(({ id, isRunning }) => id === plan.debianCluster && isRunning);
  const seen = new Set<number>();
  for (const [option, port] of Object.entries(options).filter(([, number]) => number !== 0)) {
    if (seen.has(port)) throw new CliError("bad-usage", `port ${port} is given twice`, `Choose another ${option}.`);
    seen.add(port);
    if (held.includes(port) || (port === serverPort && willBeFreed)) continue;
    await requireFreePort({ addresses: "*", port, setting: "pg_replica.raft_port" }).catch(() => {
      throw new CliError("port-in-use", `port ${port} is in use`, `Stop what uses it, or choose another ${option}.`);
    });
  }
}
