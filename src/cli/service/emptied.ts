/** The first step of `prepare`: a member whose data directory was emptied finds its cluster and requests a re-clone. */
import { existsSync } from "node:fs";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { splitAddress } from "../../control/diagnosis/view.js";
import { describeError } from "../../control/errors.js";
import { judgeReclone, type RecloneVerdict } from "../../control/server/reclone-source.js";
import { areKnown } from "../../control/values/node-facts.js";
import { formatToken } from "../../control/values/token.js";
import type { RejoinIntent } from "../../lifecycle/order.js";
import { serversIn } from "../../postgres/os/processes.js";
import { emptiedReason, lostByReclone } from "../../postgres/prepare/consent.js";
import { createDataDirectory, isEmptied, requestReclone, requireMounts } from "../../postgres/prepare/emptied.js";
import { restoreNodeFiles } from "../../postgres/prepare/node-files.js";
import type { SavedNode } from "../../postgres/prepare/saved-node.js";
import { voteOnlyFile } from "../../postgres/prepare/state.js";
import { parseView } from "../client/agent-client.js";
import { type CliCredentials, readCredentials } from "../client/credentials.js";
import { CliError, exitCodes } from "../errors.js";
import type { Terminal } from "../output/terminal.js";
import { VoteOnlyAgent } from "./vote-only.js";

type Node = SavedNode & { readonly file: string };
type Reclone = Extract<RecloneVerdict, { kind: "reclone" }>;

const askTimeoutMs = 3000;
const retryMs = 500;
/** The service manager then runs `prepare` again. */
const waitLimitMs = 60_000;

const leftoverHint =
  "Move those files aside. If you have kept the old data directory, point its links at their new place.";

/** Returns true if a re-clone was requested, or false if the directory has data. @throws CliError, PrepareError */
export async function requestRecloneIfEmptied(node: Node, terminal: Terminal): Promise<boolean> {
  if (!isEmptied(node)) return false;
  await requireMounts(node);
  if (serversIn(node.pgdata).length > 0) {
    const message = `the data directory "${node.pgdata}" was emptied, but its server is still running`;
    throw new CliError("running", message, "Stop the server.", exitCodes.failed);
  }
  terminal.note(`the data directory "${node.pgdata}" of node "${node.name}" is empty; cloning it again`);
  // The primary may need the vote of a state directory that has survived.
  const voter = existsSync(join(node.stateDir, voteOnlyFile))
    ? new VoteOnlyAgent({ stateDir: node.stateDir, warn: (text) => terminal.note(`warning: ${text}`) })
    : null;
  const reclone = await waitForSource(node, terminal).finally(() => voter?.end());
  // The operator may have mounted, unmounted or restored something meanwhile.
  if (reclone === null || !isEmptied(node)) return false;
  await requireMounts(node);
  await requestReclone(node, intentOf(node, reclone));
  return true;
}

/** Returns null if the directory is no longer empty. */
async function waitForSource(node: Node, terminal: Terminal): Promise<Reclone | null> {
  const credentials = await credentialsOf(node);
  const untilMs = performance.now() + waitLimitMs;
  for (let logged = ""; isEmptied(node); await sleep(retryMs)) {
    const verdicts = await Promise.all(node.addresses.map((address) => askMember(node, address, credentials)));
    const reclone = verdicts.find((verdict) => verdict.kind === "reclone");
    if (reclone !== undefined) {
      const lost = lostByReclone(node.pgdata, node.layout);
      if (lost.length === 0) return reclone;
      const message = `cloning node "${node.name}" would delete ${lost.join(" and ")}`;
      if (performance.now() >= untilMs) throw new CliError("not-empty", message, leftoverHint, exitCodes.failed);
      if (message !== logged) terminal.note(`waiting: ${message}\nhint: ${leftoverHint}`);
      logged = message;
      continue;
    }
    if (verdicts.some(({ kind }) => kind === "removed")) {
      const hint = `To add it again, delete "${node.file}" and run "pg_replica join" or "pg_replica setup --join".`;
      throw new CliError("removed", `node "${node.name}" has been removed from its cluster`, hint);
    }
    const reasons = verdicts.map((verdict, at) => `  ${node.addresses[at]}: ${"why" in verdict ? verdict.why : ""}`);
    const text = ["waiting for the other nodes, because they have this cluster's data", ...reasons].join("\n");
    if (text !== logged) terminal.note(text);
    logged = text;
    if (performance.now() < untilMs && node.addresses.length > 0) continue;
    throw new CliError(
      "no-primary",
      `node "${node.name}" has no data, and found no primary to clone`,
      `Start the other nodes. If they have no majority without this one, run "pg_replica force-quorum" on one of them. To join the cluster that results, or any other, or to create a new one, first delete "${node.file}".`,
      exitCodes.failed,
    );
  }
  return null;
}

/** Restores only the credentials, so that `init` and `join` normally still find an empty directory if this run fails. */
function credentialsOf({ pgdata, files, credentials }: Node): Promise<CliCredentials> {
  const paths = Object.values(credentials).map((path) => `${path}/`);
  const needed = files.filter((file) => paths.some((path) => path.startsWith(`${join(pgdata, file.path)}/`)));
  if (needed.length > 0) createDataDirectory(pgdata);
  restoreNodeFiles(pgdata, needed);
  return readCredentials(credentials);
}

export async function askMember(
  node: SavedNode,
  address: string,
  credentials: CliCredentials,
): Promise<RecloneVerdict> {
  const { rpcRequest } = await import("../../transport/index.js");
  try {
    const target = { ...splitAddress(address), ...credentials, timeoutMs: askTimeoutMs, name: node.name };
    const response = await rpcRequest(target, { kind: "command", command: "view", args: {} });
    if (!response.ok) return { kind: "wait", why: response.message };
    return judgeReclone(parseView({ where: address }, response.result), node);
  } catch (error) {
    return { kind: "wait", why: describeError(error) };
  }
}

function intentOf({ name, clusterId }: Node, { view, source, token, systemIdentifier }: Reclone): RejoinIntent {
  const others = view.members.filter(
    (member) => member.role !== "witness" && member !== source && member.name !== name,
  );
  const site = view.members.findLast((member) => member.name === name)?.tags.site;
  const nearby = [source, ...others].filter(({ tags }) => site !== undefined && tags.site === site);
  const suspects = others.filter(({ facts }) => facts?.differs || !areKnown(facts)).map((member) => member.name);
  return {
    format: 1,
    token: formatToken(token),
    source: { node: source.name, dsn: source.dsn },
    candidates: others.map((member) => ({ node: member.name, dsn: member.dsn })),
    ...(view.standbyCluster && { inStandbyCluster: true }),
    method: "rebuild",
    ...(nearby.length === 0 ? {} : { nearby: nearby.map((member) => member.name) }),
    ...(suspects.length === 0 ? {} : { suspects }),
    node: name,
    clusterId,
    why: emptiedReason,
    timeline: source.timeline ?? 1,
    systemIdentifier,
    ...(view.generation && { major: view.generation.serverMajor }),
  };
}
