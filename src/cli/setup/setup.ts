/** `pg_replica setup`: turns this machine into a running node. Repeating it continues where an earlier run stopped. */

import { once } from "node:events";
import { existsSync, mkdirSync } from "node:fs";
import { createServer } from "node:net";
import { credentialsDirectory, readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import { lockoutHint } from "../../control/diagnosis/exclusion.js";
import { isAgentAlive } from "../../control/diagnosis/outlook.js";
import { joinTokenId } from "../../control/membership/join-tokens.js";
import { activeOperation } from "../../control/operations/progress.js";
import { pollPauseMs } from "../../control/values/backoff.js";
import { whySetIsIncomplete } from "../../control/view/copies.js";
import { leadingMember, streamsWithoutConnections, whyNoQuorum } from "../../control/view/progress.js";
import { ServerProgress } from "../../control/view/server-progress.js";
import { isNotedAsRemoved } from "../../storage/removal.js";
import { sha256 } from "../../transport/join-token.js";
import { type AgentClient, findAgent, readView } from "../client/agent-client.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, exitCodes } from "../errors.js";
import { cliFeatures } from "../features.js";
import { freshFindings, runDoctor } from "../inspect/doctor.js";
import { parseFormat } from "../output/formats.js";
import { confirm, type Terminal } from "../output/terminal.js";
import { stopDebianCluster } from "./debian.js";
import { connectDebianTools } from "./debian-habits.js";
import {
  type Run as NodeRun,
  readOwnView,
  takeCertificate,
  takeUpstreamCredentials,
  targetOf,
  updateNode,
} from "./existing-node.js";
import type { SetupFlags } from "./flags.js";
import { refuseFormerMember } from "./former-cluster.js";
import { serverAccount } from "./host.js";
import { findIgnoredOptions } from "./ignored-options.js";
import { readOwnCertificates, readToken } from "./inputs.js";
import { configDirectory, type Plan, readPlan, savePlan } from "./layout.js";
import { conditionOf, describeCondition, readLocalNode } from "./local-node.js";
import { updateManualNode } from "./manual-node.js";
import { findAwaitedNodes, withOwnEntry } from "./moved-peers.js";
import {
  completeMove,
  confirmFirstStart,
  describeMove,
  describeUnmoved,
  runMoveStep,
  takeOver,
  withPatroni,
} from "./patroni-move.js";
import { isFinal, makePlan } from "./plan.js";
import { loadSetupRestore } from "./restore.js";
import { printResult, type SetupResult } from "./result.js";
import { createServerDirectory } from "./server-directory.js";
import { serviceFor, writeEnvironmentFile } from "./service.js";
import { runAsServerUser } from "./steps.js";
import { describeAccess, describeMissingNodes, describePlan } from "./summary.js";

const nodesForFailover = 3;
const tokenLifetimeSeconds = 3600;
const socketDirectory = "/var/run/postgresql";

interface Run extends NodeRun {
  readonly restore: object | null;
}

export async function runSetup(flags: SetupFlags, terminal: Terminal): Promise<void> {
  const format = parseFormat(flags.format ?? "pretty");
  const result = await setUp(flags, format === "pretty" ? terminal : { ...terminal, print: terminal.note });
  printResult(result, format, terminal);
  if (result.hasErrors)
    throw new CliError("not-ready", `node "${result.node}" is running, but doctor found errors on it`);
}

async function setUp(given: SetupFlags, terminal: Terminal): Promise<SetupResult> {
  // Removes the token from the process list.
  process.title = "pg_replica setup";
  if (process.geteuid?.() !== 0) {
    const hint = 'Use sudo. Without root, create nodes with "pg_replica init" and "pg_replica join".';
    throw new CliError("not-root", "setup must be run as root", hint);
  }
  process.umask(0o022);
  const token = await readToken(given, terminal);
  await lockMachine();
  for (const feature of cliFeatures.parts) await feature.beforeSetup?.(given);
  const saved = readPlan();
  const flags = await withPatroni(withOwnEntry(given, saved), token, saved);
  const manual = saved === null ? await updateManualNode(flags, token, terminal) : null;
  if (manual !== null) return manual;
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

  if (plan.isCreated) return { ...(await repeatSetup(run)), ignored: await findIgnoredOptions(run) };
  const foundsCluster = (plan.role === "first" || plan.role === "follower") && (saved === null || !isFinal(saved));
  // Listening for former peers takes a fixed time, in which the other checks can run.
  await Promise.all([foundsCluster && refuseFormerMember(plan.raftPort), showAndCheck(run, needsCredentials)]);
  if (flags.dryRun === true) return finishDryRun(run, true);
  return launch({ ...run, plan: await createNode(run, needsCredentials) }, true);
}

async function showAndCheck(run: Run, needsCredentials: boolean): Promise<void> {
  const { flags, plan, restore, token, terminal } = run;
  terminal.print(await describePlan(plan, needsCredentials ? credentialSource(run) : "kept", run.service));
  if (plan.patroni) terminal.print(describeMove(plan.patroni, run.service.isUnit));
  if (plan.patroni?.isPaused === false) await runMoveStep(run, plan.patroni, "check");
  if (restore !== null) await runAsServerUser({ kind: "previewRestore", plan, restore });
  // A setting that the server rejects must not cost a token.
  if (flags.dryRun === true || (token !== null && flags.set !== undefined))
    await runAsServerUser({ kind: "check", plan, own: run.own, token: needsCredentials ? token : null });
}

async function repeatSetup(run: Run): Promise<SetupResult> {
  const { flags, token } = run;
  const node = run.plan.nodeId;
  const isFromUpstream = token !== null && flags.follow !== undefined;
  if (isFromUpstream && joinTokenId(sha256(token.secret)) !== run.plan.tokenId) {
    await takeUpstreamCredentials(run, token);
    return { changed: true, node };
  }
  if (run.plan.patroni) await confirmFirstStart(run, run.plan.patroni);
  const { plan, changed } = await updateNode(isFromUpstream ? { ...run, token: null } : run);
  return flags.dryRun === true
    ? finishDryRun(run, changed)
    : launch({ ...run, plan }, changed || plan.name !== undefined);
}

async function finishDryRun({ flags, plan, terminal }: Run, changed: boolean): Promise<SetupResult> {
  const changes = [changed];
  for (const { previewSetup } of cliFeatures.parts) if (previewSetup) changes.push(await previewSetup(flags, terminal));
  return { changed: changes.includes(true), node: plan.nodeId };
}

async function launch(run: Run, changed: boolean): Promise<SetupResult> {
  const { flags, plan, service, terminal } = run;
  // Patroni's clients are waiting.
  if (plan.patroni) await startService(run);
  await connectDebianTools(plan, service, terminal);
  await startService(run);
  terminal.note(`waiting for node "${plan.nodeId}" (to see its log, run "${service.logCommand}")`);
  const awaited = flags.peers ? await findAwaitedNodes(flags.peers, () => readOwnView(plan)) : [];
  if (awaited.length > 0) {
    const next = `Run the same command on ${awaited.join(" and ")}, unless you have already. Then run "pg_replica doctor".`;
    terminal.print(`\nNode "${plan.nodeId}" is running, and waits for the other nodes to move.\n${next}`);
    return { changed, node: plan.nodeId };
  }
  await waitForNode(run);
  return plan.patroni ? finish({ ...run, plan: await completeMove(run, plan.patroni) }, true) : finish(run, changed);
}

/** An abstract socket, which the kernel releases however this process ends. */
export async function lockMachine(): Promise<void> {
  await once(createServer().listen("\0pg_replica.setup").unref(), "listening").catch(() => {
    throw new CliError(
      "locked",
      "setup or leave is already running on this machine",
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

function credentialSource({ token, own, plan }: Run): string {
  if (token !== null) return `from ${token.addresses.join(" or ")}`;
  if (plan.role === "standby") return "from the cluster";
  if (own.cert !== null) return "your certificate, and new passwords";
  return own.ca === null ? "a new CA, certificate and passwords" : "your CA, and a new certificate and passwords";
}

/** Returns the plan as it goes on. */
async function createNode(run: Run, needsCredentials: boolean): Promise<Plan> {
  const { flags, plan, own, token, service, terminal } = run;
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
  await takeCertificate(run);
  mkdirSync(configDirectory, { recursive: true });
  savePlan(plan);
  const prepared = plan.patroni ? await takeOver(run, plan.patroni) : await prepareData(run);
  writeEnvironmentFile(plan, await readClusterFacts());
  if (plan.debianCluster && !plan.patroni) stopDebianCluster(plan.debianCluster);
  savePlan({ ...prepared, isCreated: true });
  return prepared;
}

async function prepareData({ flags, plan, restore, terminal }: Run): Promise<Plan> {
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
      allowOtherArchitecture: flags.allowOtherArchitecture,
      fromRepository: flags.fromRepository,
      restore,
    });
  }
  return plan;
}

async function startService({ plan, service }: Run): Promise<void> {
  if (plan.role !== "witness" && !existsSync(socketDirectory))
    createServerDirectory(socketDirectory, 0o2775, serverAccount());
  await service.start();
}

async function waitForNode({ flags, plan, service }: Run): Promise<void> {
  const node = await readLocalNode(plan.pgdata);
  // A new standby first replays all that was written during its clone.
  const progress = new ServerProgress(() => performance.now());
  const isReady = async () => {
    if (isNotedAsRemoved(node.stateDir)) return true;
    const view = await readView(await findAgent(targetOf(plan)));
    progress.note(view);
    const { self, members, quorum, waitingFor } = view;
    const member = members.find(({ id }) => id === self.id);
    if (member === undefined) return "it is not connected to a majority of the cluster";
    if (!quorum) return `it ${whyNoQuorum(view)}`;
    if (flags.address !== undefined && member.host !== plan.address) return "the cluster still has its old address";
    // Such a standby gets its vote when it opens, which may be hours away.
    if (streamsWithoutConnections(member)) return true;
    if (member.raftRole !== "voter" && member.raftRole !== "leader") return "it is not a voter yet";
    if (member.role === "witness" || self.writable || member.state === "streaming") return true;
    return waitingFor ?? `its server is ${member.state}`;
  };
  const wait = await waitUntil(flags.timeout * 1000, pollPauseMs, isReady, progress.advancedAtMs);
  const condition = await conditionOf(node);
  if (condition?.kind === "removed") throw new CliError("removed", condition.problem, condition.fix);
  if (wait.kind === "met") return;
  const view = await readOwnView(plan);
  const cause = (view && lockoutHint(view)) ?? (condition && describeCondition(condition));
  throw new CliError(
    "timeout",
    `node "${plan.nodeId}" was not ready after ${flags.timeout} s: ${wait.why}`,
    cause ??
      `It keeps trying. See "${service.logCommand}", check that it can reach the addresses in pg_replica.peers, and run setup again. If other nodes have new addresses, give them with --peers.`,
    exitCodes.failed,
  );
}

/** The copied rules are only in the node's files. In the cluster configuration they can be seen, and poolers can build on them. */
async function keepUpstreamRules(agent: AgentClient): Promise<void> {
  if ((await agent.call("configGet")).version > 0) return;
  const postgresql = await agent.call("configInherited");
  if (postgresql !== null) await agent.call("configChange", { patch: { postgresql } });
}

async function finish({ flags, plan, service, terminal }: Run, changed: boolean): Promise<SetupResult> {
  const agent = await findAgent(targetOf(plan));
  // A witness gets a certificate only for the address that the cluster knows.
  if (plan.role === "witness" && plan.isCreated && flags.address && (await readClusterFacts()).issuesCertificates)
    await agent.call("renewCertificate");
  if (plan.restored) await runAsServerUser({ kind: "restoredConfig", plan });
  if (plan.role === "follower") await keepUpstreamRules(agent);
  if (plan.name !== undefined) {
    await agent.call("configChange", { patch: { name: plan.name } });
    savePlan({ ...plan, isCreated: true, name: undefined });
  }
  // A new agent reports the other members as unreachable until their first gossip arrives. A new standby
  // cannot take over until it is in the synchronous set.
  await waitUntil((await readView(agent)).leaseMs, pollPauseMs, async () => {
    const current = await readView(agent);
    if (leadingMember(current) === undefined || whySetIsIncomplete(current, [plan.nodeId]) !== null) return false;
    return current.members.every((member) => isAgentAlive(member, current));
  });
  const changes = [changed];
  for (const { afterSetup } of cliFeatures.parts)
    if (afterSetup) changes.push(await afterSetup(flags, targetOf(plan), terminal));
  terminal.print(`\nNode "${plan.nodeId}" is running. Results of "pg_replica doctor":\n`);
  const isBeingBuilt = (await readView(agent)).members.length < nodesForFailover;
  // Only this node's own errors make setup fail.
  const hasErrors = await runDoctor({ ...targetOf(plan), isBeingBuilt }, terminal).then(
    () => false,
    async (error: unknown) => {
      if (!(error instanceof CliError) || error.code !== "not-ready") throw error;
      return (await freshFindings(agent)).some(
        ({ check, level, peer }) => level === "error" && peer === undefined && check !== "pooler",
      );
    },
  );
  const view = await readView(agent);
  const unmoved = (plan.unmoved ?? []).filter((name) => !view.members.some((member) => member.name === name));
  if (plan.unmoved && unmoved.length === 0) savePlan({ ...plan, name: undefined, unmoved: undefined });
  const uses = Math.max(nodesForFailover - view.members.length, unmoved.length);
  terminal.print(`\n${service.instructions}\n\n${describeAccess(view)}`);
  const isFirst = plan.role === "first" || plan.role === "follower";
  // Scripts read the token from the text of any run, but a run that reports "changed: false" must not create one.
  const wantsToken = flags.token !== false && (changed || parseFormat(flags.format ?? "pretty") === "pretty");
  // A token would cancel a waiting rotation.
  const needsToken = uses > 0 && isFirst && wantsToken && activeOperation(view) === undefined;
  const token = needsToken ? await agent.call("createToken", { uses, ttl: tokenLifetimeSeconds }) : null;
  if (unmoved.length > 0) terminal.print(`\n${describeUnmoved(unmoved, uses - unmoved.length, token, flags)}`);
  else if (uses > 0) terminal.print(`\n${describeMissingNodes(uses, token, flags.proxies)}`);
  return { changed: changes.includes(true), node: plan.nodeId, token, hasErrors };
}
