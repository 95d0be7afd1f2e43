/** `add` admits a running server that has the library loaded and belongs to no cluster. */

import * as v from "valibot";
import { describeError } from "../../control/errors.js";
import type { ControlState } from "../../control/state/control-state.js";
import {
  ConninfoError,
  describeConninfo,
  expandHosts,
  parseConninfo,
  requiresTls,
  secretsIn,
} from "../../postgres/client/conninfo.js";
import type { Candidate } from "../../postgres/client/remote-server.js";
import { withRequiredTls } from "../../postgres/client/required-tls.js";
import { CommandError, hintOf } from "../errors.js";
import { serverMajor } from "../membership/bootstrap.js";
import { command } from "../requests/command.js";
import { type CommandContext, noMajority } from "../requests/context.js";
import type { CandidateAccess, Host } from "../requests/host.js";
import { checkedByHandler, flag } from "../requests/schemas.js";
import { waitUntil } from "../runtime/clock.js";
import { join } from "./join.js";

/** This plus the new node's own wait stays below the SQL function's 30 s timeout. */
const voterWaitMs = 8_000;
const pollMs = 50;

const addArgs = v.object({ dsn: checkedByHandler<string>(), dry_run: flag });
const addedSchema = v.object({ node: v.string(), memberId: v.nullable(v.number()), text: v.string() });

export const add = command({
  args: addArgs,
  result: addedSchema,
  permission: "operate",
  grantable: true,
  runsOn: "receiver",
  run: (context, args, { host }: { readonly host: Pick<Host, "candidateAccess"> }) =>
    addNode(context, args, host.candidateAccess()),
});

/** Runs every possible check before asking the new server to join. @throws CommandError */
async function addNode(
  context: CommandContext,
  args: v.InferOutput<typeof addArgs>,
  access: CandidateAccess,
): Promise<v.InferOutput<typeof addedSchema>> {
  const dsn = candidateDsn(args.dsn);
  const place = describeConninfo(dsn);
  requireOneChange(context);
  const candidate = await reached(place, access.inspect(dsn));
  checkCandidate(candidate, context.state(), place);
  const { nodeId } = candidate;
  const ask = (more: object) => joinResult(nodeId, access.ask(dsn, "join", more));
  const before = await ask({ dry_run: true });
  checkMembership(before.clusterId, context.state(), nodeId, place);
  refusePrimary(candidate, place);
  refuseNamesake(context, nodeId);
  requireClusterTls(candidate, context.state());
  if (args.dry_run === true) {
    const text = `add node ${nodeId} (${place}) to cluster ${context.state().clusterId}`;
    return { node: nodeId, memberId: null, text };
  }
  const addresses = context.state().members.map(({ address }) => address);
  const { memberId, clusterId } = await ask({ addresses });
  checkJoined(clusterId, context.state(), nodeId);
  return { node: nodeId, memberId, text: await outcomeText(context, nodeId, memberId) };
}

function candidateDsn(value: unknown): string {
  const wrong = (why: string, hint: string) => new CommandError("bad-dsn", why, hint, "22023");
  const example =
    "Use a connection string such as 'host=10.0.0.4 port=5432 user=postgres dbname=postgres passfile=/path'.";
  if (typeof value !== "string" || value.trim() === "") {
    throw wrong("no connection string was given for the new server", example);
  }
  try {
    const parameters = parseConninfo(value);
    if (secretsIn(value).length > 0) {
      throw wrong(
        "the connection string contains a password, which would appear in logs and statement statistics",
        "Store the password in a file that this node's server can read, and use passfile=FILE. Other secrets belong in a service file.",
      );
    }
    if (!["host", "hostaddr", "service"].some((keyword) => parameters.get(keyword))) {
      throw wrong("the connection string names no host, so it would connect to this node", example);
    }
    if (expandHosts(value).length > 1) {
      throw wrong("the connection string names several hosts", "One node is added at a time: name one host.");
    }
  } catch (error) {
    if (!(error instanceof ConninfoError)) throw error;
    throw wrong(`invalid connection string: ${error.message}`, example);
  }
  return value;
}

/** Allows one membership change at a time. Two unfinished ones would count toward a majority that does not exist yet. */
function requireOneChange(context: CommandContext): void {
  const state = context.state();
  const view = context.view();
  if (!view.quorum) {
    const why = noMajority(context) ?? "no Raft leader is known to this node";
    throw new CommandError("no-leader", why, "Try again when pg_replica list shows a leader.");
  }
  const leaving = state.members.filter(({ id }) => state.leaving.includes(id)).map(({ name }) => name);
  const joining = view.members
    .filter(({ id, raftRole }) => context.isAlive(id) && (raftRole === "learner" || raftRole === "none"))
    .map(({ name }) => name);
  if (leaving.length === 0 && joining.length === 0) return;
  const what =
    joining.length > 0 ? `${joining.join(", ")} is still being added` : `${leaving.join(", ")} is still being removed`;
  throw new CommandError(
    "in-progress",
    `${what}, and only one membership change can run at a time`,
    "Wait until pg_replica list shows only voters, then try again.",
  );
}

async function reached<T>(place: string, answer: Promise<T>): Promise<T> {
  return answer.catch((error: unknown) => {
    throw new CommandError(
      "unreachable",
      `could not query the server at ${place}: ${describeError(error)}`,
      "Check that the server is running and that its pg_hba.conf admits this node. If that machine has no server yet, run pg_replica join there to clone the primary and add the node.",
      "08001",
    );
  });
}

/** Pure. @throws CommandError if the server cannot become a member in its current state */
function checkCandidate(candidate: Candidate, state: ControlState, place: string): void {
  const refuse = (code: string, message: string, hint: string) => {
    throw new CommandError(code, message, hint);
  };
  const major = serverMajor(candidate.versionNum);
  if (major !== state.serverMajor) {
    refuse(
      "wrong-major",
      `the server at ${place} is PostgreSQL ${major}, but the cluster runs ${state.serverMajor}`,
      "Physical replication needs the same major version on all nodes.",
    );
  }
  if (candidate.systemIdentifier !== state.systemIdentifier) {
    refuse(
      "wrong-system",
      `the server at ${place} is not a copy of this database: it has system identifier ${candidate.systemIdentifier}, but the cluster has ${state.systemIdentifier}`,
      "Stop it, move its data directory aside and run pg_replica join there.",
    );
  }
  if (!candidate.isLoaded) {
    refuse(
      "not-loaded",
      `the server at ${place} runs without pg_replica`,
      "Stop it and run pg_replica join there, which adopts the standby in place, lists the changes and adds the node.",
    );
  }
  if (candidate.nodeId === "") {
    refuse(
      "no-node-id",
      `pg_replica.node_id is not set on the server at ${place}`,
      "Set it to a unique name, and restart that server.",
    );
  }
  if (!candidate.isSuperuser) {
    refuse(
      "no-superuser",
      `role "${candidate.role}" is not a superuser on the server at ${place}, so it cannot ask the agent to join`,
      "Connect as the user in the other nodes' pg_replica.advertise_dsn.",
    );
  }
  if (!candidate.hasExtension) {
    refuse(
      "no-extension",
      `extension pg_replica is not installed in the specified database at ${place}`,
      "Connect to the database in the other nodes' pg_replica.advertise_dsn (dbname=postgres by default).",
    );
  }
}

/** Parses the reply of the new node's agent. @throws CommandError with that agent's error */
async function joinResult(node: string, answer: Promise<unknown>): Promise<v.InferOutput<typeof join.result>> {
  const parsed = v.safeParse(
    join.result,
    await answer.catch((error: unknown) => {
      const hint = hintOf(error) || "See that node's server log.";
      throw new CommandError("refused", `node ${node}: ${describeError(error)}`, hint);
    }),
  );
  if (parsed.success) return parsed.output;
  throw new CommandError(
    "not-understood",
    `node ${node} sent an invalid reply (at "${v.getDotPath(parsed.issues[0]) ?? "top level"}")`,
    "Install the same version of pg_replica there.",
    "08P01",
  );
}

function checkMembership(clusterId: string | null, state: ControlState, node: string, place: string): void {
  if (clusterId === null) return;
  if (clusterId === state.clusterId) {
    throw new CommandError("is-member", `the server at ${place} is already node ${node} of this cluster`, "");
  }
  throw new CommandError(
    "other-cluster",
    `the server at ${place} is node ${node} of another cluster (${clusterId}, this one is ${state.clusterId})`,
    "Remove it there first (pg_replica remove), stop it, and run pg_replica join on it or on an empty directory.",
  );
}

/** A server outside recovery has its own WAL history, even though it rejects writes without a lease. */
function refusePrimary({ inRecovery, nodeId }: Candidate, place: string): void {
  if (inRecovery) return;
  throw new CommandError(
    "not-a-standby",
    `the server at ${place} (node ${nodeId}) is not in recovery, so adding it would discard its own changes`,
    "Stop it, move its data directory aside and run pg_replica join there.",
  );
}

/** If the new node became the primary, the others would stream from it with its connection string. */
function requireClusterTls({ nodeId, advertiseDsn, hasSsl }: Candidate, { members }: ControlState): void {
  if (!members.every(({ kind, dsn }) => kind !== "data" || requiresTls(dsn))) return;
  if (hasSsl && withRequiredTls(advertiseDsn) === advertiseDsn) return;
  throw new CommandError(
    "no-tls",
    `the cluster's nodes require TLS, but node ${nodeId} does not`,
    "On that server, turn ssl on, put the other nodes' sslmode in pg_replica.advertise_dsn, and restart it.",
  );
}

function refuseNamesake(context: CommandContext, node: string): void {
  const namesake = context.state().members.find(({ id, name }) => name === node && context.isAlive(id));
  if (namesake === undefined) return;
  throw new CommandError(
    "duplicate-node",
    `node "${node}" is already running at ${namesake.address}`,
    "Give the new server another pg_replica.node_id, and restart it.",
  );
}

/** The node may have found another cluster through its own pg_replica.peers first. */
function checkJoined(clusterId: string | null, state: ControlState, node: string): void {
  if (clusterId === state.clusterId) return;
  throw new CommandError(
    "other-cluster",
    `node ${node} joined cluster ${clusterId ?? "?"} through its pg_replica.peers, instead of this cluster (${state.clusterId})`,
    "Stop it, correct its pg_replica.peers, move its state directory aside and start it again.",
  );
}

async function outcomeText(context: CommandContext, node: string, id: number | null): Promise<string> {
  const role = () => context.view().members.find((member) => member.id === id)?.raftRole;
  const votes = () => role() === "voter" || role() === "leader";
  if (await waitUntil(context.clock, votes, voterWaitMs, pollMs))
    return `node ${node} joined as member ${id}, has caught up and votes`;
  return `node ${node} joined as member ${id}; it becomes a voter when it has caught up`;
}
