/** The steps of `setup --from-patroni` that run as the server's user. Each can be repeated. */
import { join } from "node:path";
import { readClusterFacts } from "../../agent/adapters/provisioning/files.js";
import { parseInheritedList } from "../../control/durability/inherited-list.js";
import { type ConfigDocument, nodeConfig } from "../../control/state/config.js";
import { withConnection } from "../../postgres/client/connection.js";
import { withParameters } from "../../postgres/client/conninfo.js";
import { installBeforeFirstStart } from "../../postgres/cluster-config/server-configuration.js";
import { writtenSetting } from "../../postgres/config/settings.js";
import { checkStartup } from "../../postgres/config/startup-check.js";
import { isServerRunning, reloadServer } from "../../postgres/server/postmaster.js";
import { type AgentClient, findAgent, readView } from "../client/agent-client.js";
import { waitUntil } from "../client/wait-until.js";
import { CliError, describeError } from "../errors.js";
import { planAdoption } from "../node/adopt.js";
import { listSetting, writeInheritedList } from "../node/adopt-sync.js";
import { serverMajor, walSegmentBytes } from "../node/preconditions.js";
import type { Terminal } from "../output/terminal.js";
import { ownPatch, quorumPatch } from "../patroni/patches.js";
import { giveUpHint, pausePatroni, vetoPromotions, whyNotPaused } from "../patroni/pause.js";
import { querySuperuser } from "../patroni/server-facts.js";
import { requireTurn } from "../patroni/survey.js";
import { memberSlot, type Takeover } from "../patroni/takeover.js";
import { createDataDirectory } from "./data-directory.js";
import type { Plan } from "./layout.js";
import { credentialFlags, nodeFlags } from "./node-flags.js";

export interface MoveStep {
  readonly phase: "check" | "pause" | "confirmPause" | "announce" | "adopt" | "complete";
  readonly plan: Plan;
  readonly takeover: Takeover;
  readonly timeoutMs: number;
}

const wakeMs = 2000;

export async function performMoveStep(step: MoveStep, terminal: Terminal): Promise<void> {
  const { phase, plan, takeover, timeoutMs } = step;
  const { api, self, others } = takeover;
  switch (phase) {
    case "check":
      if (!self.isPrimary && plan.tokenId !== undefined) await requireTurn(api, self.name);
      return check(plan, takeover, terminal);
    case "pause":
      await pausePatroni(api, self.isPrimary ? [self, ...others] : [self], timeoutMs);
      return self.isPrimary ? vetoPromotions(api) : undefined;
    case "confirmPause":
      return confirmPause(takeover);
    case "announce":
      return announce(takeover);
    case "adopt":
      return adopt(plan, takeover, terminal);
    case "complete":
      return self.isPrimary ? completePrimary(step) : completeStandby(step, terminal);
  }
}

/** Runs the checks of the adoption, and has PostgreSQL check the parameters of every node. */
async function check(plan: Plan, { document, self, others }: Takeover, terminal: Terminal): Promise<void> {
  const { bindir, configFile = "" } = plan;
  const major = await serverMajor(bindir);
  const all = [self, ...(self.isPrimary ? others : [])].map(({ nodeId }) => nodeConfig(document, nodeId).parameters);
  for (const parameters of new Map(all.map((each) => [JSON.stringify(each), each])).values()) {
    // The server's other libraries might need its data directory.
    const settings = { ...parameters, shared_preload_libraries: "pg_replica" };
    const baseFiles = [configFile];
    const rejection = await checkStartup({
      bindir,
      major,
      settings,
      baseFiles,
      walSegmentBytes: walSegmentBytes(plan),
    });
    if (rejection === null) continue;
    const hint = `Correct or remove the parameter with "patronictl edit-config", or in Patroni's file. Nothing was changed.`;
    throw new CliError("bad-setting", `PostgreSQL rejects Patroni's configuration: ${rejection.message}`, hint);
  }
  // The credentials do not exist yet.
  const { pgdata, nodeId, port, raftPort, httpPort, listenAddresses, failoverTimeoutMs } = nodeFlags(plan, {
    replicationUser: "",
    issuesCertificates: true,
    peers: [],
  });
  const flags = { pgdata, configFile, nodeId, port, raftPort, httpPort, listenAddresses, failoverTimeoutMs };
  await planAdoption({ ...flags, set: plan.set }, bindir, self.isPrimary, { ...terminal, note: () => undefined });
}

/** A Patroni that was resumed stops its server as it ends, and a pre_promote in a member's own file overrides the veto. */
async function confirmPause({ api, others }: Takeover): Promise<void> {
  const why = await whyNotPaused(api, others).catch(describeError);
  if (why === null) return;
  const hint = `Every other member's Patroni must be running, paused ("patronictl pause") and a standby. ${giveUpHint}`;
  throw new CliError("not-paused", `cannot start this server as the primary: ${why}`, hint);
}

async function findCluster(): Promise<AgentClient> {
  const { peers } = await readClusterFacts();
  const agents = peers.map(async ({ address }) => {
    const agent = await findAgent({ host: address, ...credentialFlags });
    await readView(agent);
    return agent;
  });
  return Promise.any(agents).catch((error: AggregateError) => Promise.reject(error.errors[0]));
}

async function dataNodes(agent: AgentClient) {
  return (await readView(agent)).members.filter(({ role }) => role !== "witness");
}

/** Adds this standby's own parameters and rules to the cluster configuration, which would otherwise override them. */
async function announce(takeover: Takeover): Promise<void> {
  const agent = await findCluster();
  const members = (await dataNodes(agent)).map(({ name }) => name);
  const { version, document } = await agent.call("configGet");
  await agent.call("configChange", { patch: ownPatch(document, takeover, members), base: version });
}

/** Installs the cluster configuration too, so that it applies from the first start. */
async function adopt(plan: Plan, takeover: Takeover, terminal: Terminal): Promise<void> {
  const { pgdata, bindir, configFile = join(pgdata, "postgresql.conf") } = plan;
  const { superuserDsn, self } = takeover;
  await createDataDirectory(plan, { superuserDsn }, terminal);
  const { document }: { document: ConfigDocument } = self.isPrimary
    ? takeover
    : await (await findCluster()).call("configGet");
  await installBeforeFirstStart({ pgdata, bindir, configFile }, nodeConfig(document, plan.nodeId));
  // This shortens the shutdown checkpoint, during which clients wait.
  if (isServerRunning(pgdata)) await withConnection(superuserDsn, {}, (client) => client.query("CHECKPOINT"));
}

async function completePrimary({ plan, takeover, timeoutMs }: MoveStep): Promise<void> {
  const agent = await findAgent({ pgdata: plan.pgdata });
  await Promise.all([wakeStandbys(takeover), agent.call("configChange", { patch: takeover.document })]);
  if (takeover.standIns.length > 0 && (await dataNodes(agent)).length === 1)
    await addStandIns(plan, takeover, timeoutMs);
}

/**
 * Has Patroni's standbys reconnect now, because commits may be waiting for them. They found the primary down, and try
 * again only after wal_retrieve_retry_interval or a reload. A standby that refuses this login therefore just comes later.
 */
async function wakeStandbys({ others, superuserDsn }: Takeover): Promise<void> {
  const options = { application_name: "pg_replica setup", connectionTimeoutMillis: wakeMs, query_timeout: wakeMs };
  const wake = async ({ host, port = 5432 }: Takeover["self"]) => {
    if (host === undefined) return;
    const dsn = withParameters(superuserDsn, { host, port: String(port) });
    await withConnection(dsn, options, (client) => client.query("SELECT pg_reload_conf()"));
  };
  await Promise.allSettled(others.map(wake));
}

/** Waits until the synchronous standbys are back, because a stand-in that reconnects first would confirm commits alone. */
async function addStandIns(plan: Plan, { standIns, superuserDsn }: Takeover, timeoutMs: number): Promise<void> {
  const { pgdata } = plan;
  const readList = () => parseInheritedList(writtenSetting(pgdata, listSetting));
  const sql = "SELECT count(*)::int AS count FROM pg_stat_replication WHERE sync_state IN ('sync', 'quorum')";
  const areBack = async () =>
    (await querySuperuser<{ count: number }>(superuserDsn, pgdata, sql)).count >= (readList()?.acks ?? 0);
  if ((await waitUntil(timeoutMs, 100, areBack)).kind !== "met") return;
  const list = readList();
  const added = standIns.map((name) => `"${name.replaceAll('"', '""')}"`).join(", ");
  if (list === null || list.names.endsWith(added)) return;
  writeInheritedList(plan, { method: "FIRST", acks: list.acks, names: `${list.names}, ${added}` });
  await reloadServer(pgdata);
}

/** Drops the slots of the members that have moved. The last standby also sets the quorum rules, which need all of them. */
async function completeStandby({ plan, takeover }: MoveStep, terminal: Terminal): Promise<void> {
  const agent = await findAgent({ pgdata: plan.pgdata });
  const members = await dataNodes(agent);
  const names = members.map(({ name }) => name);
  const known = [takeover.self, ...takeover.others];
  const slots = names.map((name) => memberSlot(known.find(({ nodeId }) => nodeId === name)?.name ?? name));
  const sql = `SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots
    WHERE slot_name = ANY ($1) AND slot_type = 'physical' AND NOT active`;
  for (const { name, dsn } of members) {
    await withConnection(dsn, { query_timeout: 10_000 }, (client) => client.query(sql, [slots])).catch((error) =>
      terminal.note(`warning: could not drop the slots ${slots.join(", ")} on node "${name}": ${describeError(error)}`),
    );
  }
  if (!takeover.others.every(({ nodeId }) => names.includes(nodeId))) return;
  const patch = quorumPatch((await agent.call("configGet")).document, takeover, names);
  if (patch !== null) await agent.call("configChange", { patch });
}
