/** `pg_replica setup`: turns this machine into a running node. Repeating it continues where an earlier run stopped. */

import { once } from "node:events";
import { existsSync, mkdirSync } from "node:fs";
import { createServer } from "node:net";
import { localSocketPath } from "../../agent/process/local-socket.js";
import { credentialsDirectory, readClusterFacts } from "../../agent/process/provisioning/files.js";
import { isAgentAlive } from "../../control/api/outlook.js";
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { healthyPrimary } from "../../control/view/progress.js";
import { sha256, type TokenContents } from "../../transport/join-token.js";
import { findAgent, readView, type TargetOptions } from "../client/agent-client.js";
import { missingAfter } from "../client/wait-until.js";
import { CliError, describeError, exitCodes } from "../errors.js";
import { freshFindings, runDoctor } from "../inspect/doctor.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { needsNewCredentials } from "./catch-up.js";
import { stopDebianCluster } from "./debian.js";
import { connectDebianTools } from "./debian-habits.js";
import type { SetupFlags } from "./flags.js";
import { serverAccount } from "./host.js";
import { type OwnCertificates, readOwnCertificates, readToken } from "./inputs.js";
import { configDirectory, type Plan, readPlan, savePlan } from "./layout.js";
import { isFinal, makePlan } from "./plan.js";
import { loadSetupRestore } from "./restore.js";
import { createServerDirectory } from "./server-directory.js";
import { type Service, serviceFor, writeEnvironmentFile } from "./service.js";
import { runAsServerUser } from "./steps.js";
import { describeAccess, describeMissingNodes, describePlan } from "./summary.js";

const nodesForFailover = 3;
const tokenLifetimeSeconds = 3600;
const socketDirectory = "/var/run/postgresql";

interface Run {
  readonly flags: SetupFlags;
  readonly token: TokenContents | null;
  readonly own: OwnCertificates;
  readonly plan: Plan;
  readonly restore: object | null;
  readonly service: Service;
  readonly terminal: Terminal;
}

export async function runSetup(flags: SetupFlags, terminal: Terminal): Promise<void> {
  // Removes the token from the process list.
  process.title = "pg_replica setup";
  if (process.geteuid?.() !== 0) {
    const hint = 'Use sudo. Without root, create nodes with "pg_replica init" and "pg_replica join".';
    throw new CliError("not-root", "setup must be run as root", hint);
  }
  process.umask(0o022);
  const token = await readToken(flags, terminal);
  await lockMachine();
  const saved = readPlan();
  const plan = await makePlan(flags, token, saved);
  const restorer = await loadSetupRestore();
  const restore = (await restorer?.readRestoreRequest(flags, plan, saved !== null && isFinal(saved))) ?? null;
  const run = {
    flags,
    token,
    plan,
    restore,
    terminal,
    own: await readOwnCertificates(flags, plan),
    service: serviceFor(plan),
  };
  const needsCredentials = saved === null || isCredentialChange(run, saved);

  if (plan.isCreated) terminal.print(`This machine is already set up as node "${plan.nodeId}".`);
  else terminal.print(await describePlan(plan, needsCredentials ? credentialSource(run) : "kept", run.service));
  if (restore !== null) await runAsServerUser({ kind: "previewRestore", plan, restore });
  if (flags.dryRun === true) {
    if (!plan.isCreated)
      await runAsServerUser({ kind: "check", plan, own: run.own, token: needsCredentials ? token : null });
    return;
  }
  if (!plan.isCreated) await createNode(run, needsCredentials);
  const ready = plan.isCreated ? await replaceStaleCredentials(run) : run;
  await connectDebianTools(plan, run.service, terminal);
  await startNode(ready);
  await finish(ready);
}

/** An abstract socket, which the kernel releases however this process ends. */
async function lockMachine(): Promise<void> {
  await once(createServer().listen("\0pg_replica.setup").unref(), "listening").catch(() => {
    throw new CliError(
      "locked",
      "setup is already running on this machine",
      "Wait for it to finish.",
      exitCodes.failed,
    );
  });
}

/** True if the credentials of an interrupted run do not fit this one. */
function isCredentialChange({ plan, own, token }: Run, saved: Plan): boolean {
  if (isFinal(saved)) return false;
  const differs = (["role", "nodeId", "address", "adopt", "tokenId"] as const).some((key) => plan[key] !== saved[key]);
  if (!differs && own.ca === null && own.cert === null) return false;
  if (plan.role === "first" || token !== null) return true;
  throw new CliError("bad-usage", "these options need new credentials from the cluster", "Add --join with a token.");
}

function credentialSource({ token, own }: Run): string {
  if (token !== null) return `from ${token.addresses.join(" or ")}`;
  if (own.cert !== null) return "your certificate, and new passwords";
  return own.ca === null ? "a new CA, certificate and passwords" : "your CA, and a new certificate and passwords";
}

async function createNode({ flags, plan, restore, own, token, service, terminal }: Run, needsCredentials: boolean) {
  if (service.isActive()) {
    throw new CliError(
      "running",
      "a node is already running on this machine",
      `Stop it with "${service.stopCommand}".`,
    );
  }
  await confirm(terminal, `set up node "${plan.nodeId}"`, flags.yes === true);
  createServerDirectory(credentialsDirectory, 0o700, serverAccount());
  if (needsCredentials) await runAsServerUser({ kind: "credentials", plan, own, token });
  mkdirSync(configDirectory, { recursive: true });
  savePlan(plan);

  if (!plan.adopt) createServerDirectory(plan.pgdata, 0o700, serverAccount());
  if (plan.waldir !== undefined) createServerDirectory(plan.waldir, 0o700, serverAccount());
  if (plan.role !== "witness") {
    terminal.note(`${plan.adopt ? "adopting" : "creating"} data directory "${plan.pgdata}"`);
    // join needs a standby to be stopped. Any other server keeps running until its replacement is ready.
    if (plan.adopt && plan.role === "standby" && plan.debianCluster) stopDebianCluster(plan.debianCluster);
    await runAsServerUser({
      kind: "data",
      plan,
      maxRate: flags.maxRate,
      fromRepository: flags.fromRepository,
      restore,
    });
  }
  writeEnvironmentFile(plan, await readClusterFacts());
  if (plan.debianCluster) stopDebianCluster(plan.debianCluster);
  savePlan({ ...plan, isCreated: true });
}

async function replaceStaleCredentials(run: Run): Promise<Run> {
  const { plan, own, token, service, terminal } = run;
  if (token === null || !(await needsNewCredentials(plan, token))) return run;
  await runAsServerUser({ kind: "credentials", plan, own, token });
  const renewed = { ...plan, tokenId: joinTokenId(sha256(token.secret)) };
  terminal.note(`node "${plan.nodeId}" has received the cluster's current credentials`);
  try {
    if (service.isActive()) service.reload();
  } catch (error) {
    // systemd does not reload a node that is still in `prepare`.
    terminal.note(`warning: ${describeError(error)}; if the node does not connect, restart it`);
  }
  savePlan(renewed);
  return { ...run, plan: renewed };
}

function targetOf({ role, pgdata, raftPort }: Plan): TargetOptions {
  return role === "witness" ? { socket: localSocketPath(pgdata, raftPort) } : { pgdata };
}

async function startNode({ flags, plan, service, terminal }: Run): Promise<void> {
  if (plan.role !== "witness" && !existsSync(socketDirectory))
    createServerDirectory(socketDirectory, 0o2775, serverAccount());
  await service.start();
  terminal.note(`waiting for node "${plan.nodeId}" (to see its log, run "${service.logCommand}")`);
  const problem = await missingAfter(flags.timeout * 1000, 250, async () => {
    const { self, members, quorum, waitingFor } = await readView(await findAgent(targetOf(plan)));
    const member = members.find(({ id }) => id === self.id);
    if (!quorum || member === undefined) return "it is not connected to a majority of the cluster";
    if (member.raftRole !== "voter" && member.raftRole !== "leader") return "it is not a voter yet";
    if (member.role === "witness" || self.writable || member.state === "streaming") return true;
    return waitingFor ?? `it is ${member.state}`;
  });
  if (problem === null) return;
  throw new CliError(
    "timeout",
    `node "${plan.nodeId}" was not ready after ${flags.timeout} s: ${problem}`,
    `It keeps trying. See "${service.logCommand}", check that the nodes reach each other's ports, and run setup again.`,
    exitCodes.failed,
  );
}

async function finish({ plan, service, terminal }: Run): Promise<void> {
  const agent = await findAgent(targetOf(plan));
  if (plan.restored) await runAsServerUser({ kind: "handOver", plan });
  if (plan.name !== undefined) {
    await agent.call("configChange", { patch: { name: plan.name } });
    savePlan({ ...plan, isCreated: true, name: undefined });
  }
  // A new agent reports the other members as unreachable until their first gossip arrives.
  await missingAfter((await readView(agent)).leaseMs, 100, async () => {
    const current = await readView(agent);
    return healthyPrimary(current) !== undefined && current.members.every((member) => isAgentAlive(member, current));
  });
  terminal.print(`\nNode "${plan.nodeId}" is running. Results of "pg_replica doctor":\n`);
  const isBeingBuilt = (await readView(agent)).members.length < nodesForFailover;
  // Only this node's own errors make setup fail.
  const hasErrors = await runDoctor({ ...targetOf(plan), isBeingBuilt }, terminal).then(
    () => false,
    async (error: unknown) => {
      if (!(error instanceof CliError) || error.code !== "not-ready") throw error;
      return (await freshFindings(agent)).some(({ level, peer }) => level === "error" && peer === undefined);
    },
  );
  const view = await readView(agent);
  const uses = nodesForFailover - view.members.length;
  terminal.print(`\n${service.instructions}\n\n${describeAccess(view)}`);
  if (uses > 0) {
    const isFirst = plan.role === "first";
    const token = isFirst ? await agent.call("createToken", { uses, ttl: tokenLifetimeSeconds }) : null;
    terminal.print(`\n${describeMissingNodes(uses, token)}`);
  }
  if (hasErrors) throw new CliError("not-ready", `node "${plan.nodeId}" is running, but doctor found errors on it`);
}
