/** Restarts and power failures with and without unlogged rows, and a primary whose WAL volume fills. */
import { tokensEqual } from "../../src/control/values/token.js";
import type { AgentHost } from "../world/agent/host.js";
import { reserveBytes } from "../world/postgres/slots.js";
import type { Scenario, Script } from "./script.js";

const knobs = { hasUnloggedRows: true, quorum: true, writeEveryMs: 2000 };

async function stopService(script: Script, host: AgentHost): Promise<void> {
  host.offUntilMs = Number.POSITIVE_INFINITY;
  host.stop("fast");
  await script.until(`node ${host.id} to stop`, () => !host.alive);
}

/** Starts the primary, and expects that it keeps its token unless the model starts it without `prepare`. */
async function expectInPlace(script: Script, primary: AgentHost, afterwards = async () => {}): Promise<void> {
  const token = script.state.current;
  script.switchOn(primary.id);
  await script.until("the primary to start", () => primary.alive || primary.primaryStart.isClaiming);
  const isClaiming = primary.primaryStart.isClaiming;
  const crashes = script.world.marks.get("crashAfterClaim");
  await afterwards();
  await script.until("a writable primary", () => script.cluster.writable, 180_000);
  if (isClaiming && script.world.marks.get("crashAfterClaim") === crashes)
    script.expect(tokensEqual(script.state.current, token), "a restart in place");
}

const serviceRestarts: Scenario = {
  name: "unlogged-rows-service-restarts",
  text: "A primary with unlogged rows keeps its role if its service returns within 30 s.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const primary = await script.steady();
    await stopService(script, primary);
    await script.sleep(20_000);
    script.expect(script.state.phase.kind === "steady" && script.cluster.writable === undefined, "no failover");
    await expectInPlace(script, primary);
  },
};

const serviceStaysDown: Scenario = {
  name: "unlogged-rows-service-stays-down",
  text: "A primary with unlogged rows is replaced 30 s after its service has stopped, or at once on request.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const first = await script.steady();
    await stopService(script, first);
    await script.until("a new primary", () => script.cluster.writable, 30_000 + 6 * script.leaseMs);
    script.switchOn(first.id);
    await script.settledSet(3);
    const [second, standby] = await script.pair();
    await stopService(script, second);
    await script.sleep(4000);
    script.agent(standby.id).command("failover", { planned: false });
    await script.until("another primary", () => script.cluster.writable, 20_000);
  },
};

const allNodesStop = (startsFirst: "primary" | "standbys"): Scenario => ({
  name: `unlogged-rows-${startsFirst}-first`,
  text: `After a stop of all nodes, unlogged rows survive if the ${startsFirst} started a minute before the rest.`,
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, ...standbys] = await script.trio();
    for (const host of standbys) await stopService(script, host);
    await script.sleep(15_000);
    await stopService(script, primary);
    await script.sleep(60_000);
    const token = script.state.current;
    const startStandbys = async () => {
      if (startsFirst === "primary") await script.sleep(60_000);
      for (const { id } of standbys) script.switchOn(id);
      if (startsFirst === "standbys") await script.sleep(60_000);
    };
    if (startsFirst === "primary") return expectInPlace(script, primary, startStandbys);
    await startStandbys();
    script.expect(tokensEqual(script.state.current, token), "no failover");
    await expectInPlace(script, primary);
  },
});

const powerFailure: Scenario = {
  name: "unlogged-rows-power-failure",
  text: "After a power failure of all nodes, the standbys do not wait for unlogged rows, which are lost already.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [, ...standbys] = await script.trio();
    const token = script.state.current;
    for (const { id } of script.hosts) script.crashMachine(id, Number.POSITIVE_INFINITY);
    for (const { id } of standbys) script.switchOn(id);
    await script.until("a failover", () => !tokensEqual(script.state.current, token), 40_000);
  },
};

const primaryCannotStart: Scenario = {
  name: "unlogged-rows-primary-cannot-start",
  text: "Standbys that were stopped cleanly do not wait for a primary whose agent reports a failed start.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, ...standbys] = await script.trio();
    for (const standby of standbys) await stopService(script, standby);
    await script.until("the standbys' agents to exit", () => standbys.every(({ machine }) => !machine.running));
    script.expect(primary.loseWal("removed", 0, true), "the primary to lose its checkpoint");
    script.crashMachine(primary.id);
    for (const { id } of standbys) script.switchOn(id);
    await script.until("a new primary", () => script.cluster.writable, 60_000);
  },
};

const powerFailureAfterStop: Scenario = {
  name: "unlogged-rows-power-failure-after-stop",
  text: "Standbys that lose power after the primary's clean shutdown still wait for its unlogged rows.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, ...standbys] = await script.trio();
    const token = script.state.current;
    await stopService(script, primary);
    await script.until("the permit", () => script.state.restartPermit);
    for (const { id } of script.hosts) script.crashMachine(id, Number.POSITIVE_INFINITY);
    for (const { id } of standbys) script.switchOn(id);
    await script.sleep(60_000);
    script.expect(tokensEqual(script.state.current, token), "no failover");
    await expectInPlace(script, primary);
  },
};

const primaryLostWhileStandbyRestarts: Scenario = {
  name: "unlogged-rows-primary-lost-while-standby-restarts",
  text: "A standby that has been restarted does not wait for a primary that another node has seen vanish.",
  knobs,
  async run(script) {
    await script.settledSet(3);
    const [primary, standby] = await script.trio();
    const token = script.state.current;
    await stopService(script, standby);
    await script.until("the standby's agent to exit", () => !standby.machine.running);
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    script.switchOn(standby.id);
    await script.until("a leader", () => script.hosts.some(({ machine }) => machine.leads));
    await script.lead(standby.id);
    await script.until("a failover", () => !tokensEqual(script.state.current, token), 40_000);
  },
};

const hostLostInRestart = (hasUnloggedRows: boolean): Scenario => ({
  name: `host-lost-in-restart-${hasUnloggedRows ? "with" : "without"}-unlogged-rows`,
  text: `A host that is lost during a restart in place is ${hasUnloggedRows ? "awaited for its rows" : "replaced like any other"}.`,
  knobs: { ...knobs, hasUnloggedRows },
  async run(script) {
    await script.settledSet(3);
    for (const stage of ["stopping", "down"] as const) {
      const primary = await script.steady();
      const token = script.state.current;
      script.agent(primary.id).command("restart", { node: primary.config.nodeId, inPlace: true });
      await script.until("the shutdown", () => primary.phase === "stopping");
      primary.offUntilMs = Number.POSITIVE_INFINITY;
      if (stage === "down")
        await script.until("the permit", () => tokensEqual(script.state.restartPermit?.token ?? null, token));
      script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
      if (hasUnloggedRows && stage === "down") {
        await script.sleep(25_000);
        script.expect(tokensEqual(script.state.current, token), "no failover");
      }
      const withinMs = hasUnloggedRows ? 60_000 : 15_000;
      await script.until("a failover", () => !tokensEqual(script.state.current, token), withinMs);
      await script.successorOf(primary);
      script.switchOn(primary.id);
      await script.until("the old primary to follow", () => primary.upstream !== null);
      await script.settledSet(3);
    }
  },
});

/** Stops the consumers, has the standbys give up their copies, and then fills the primary's volume until it crashes. */
async function fillVolumes(script: Script): Promise<[primary: AgentHost, standby: AgentHost]> {
  const [primary, standby, other] = await script.trio();
  await script.until("a recorded slot", () => script.state.slots?.slots[0]);
  script.cluster.retention.areConsumersDown = true;
  await script.sleep(10_000);
  for (const { retained } of [standby, other]) retained.shortUntilMs = script.world.nowMs + 20_000;
  await script.sleep(19_000);
  // That is room enough for a primary, but not for fetching the WAL again.
  for (const { retained } of [standby, other]) retained.fixedFreeBytes = 2.5 * reserveBytes;
  primary.retained.fixedFreeBytes = 0;
  const token = script.state.current;
  await script.sleep(20_000);
  script.expect(tokensEqual(script.state.current, token) && primary.mayWrite(), "no switchover");
  primary.killPostmaster();
  await script.sleep(90_000);
  script.expect(tokensEqual(script.state.current, token), "no failover");
  return [primary, standby];
}

const fullVolume = (remedy: "space" | "failover"): Scenario => ({
  name: `full-volume-ends-by-${remedy}`,
  text: "A full WAL volume does not move the primary to a standby that has given up a slot, unless an operator does.",
  knobs: { retention: true, quorum: true },
  async run(script) {
    const [primary, standby] = await fillVolumes(script);
    if (remedy === "space") primary.retained.fixedFreeBytes = null;
    else script.agent(standby.id).command("failover", { planned: false, target: standby.config.nodeId });
    const next = await script.until("a writable primary", () => script.cluster.writable);
    script.expect(next === (remedy === "space" ? primary : standby), `another primary than node ${next.id}`);
    for (const { retained } of script.hosts) retained.fixedFreeBytes = null;
    script.cluster.retention.areConsumersDown = false;
  },
});

export const restarts: readonly Scenario[] = [
  serviceRestarts,
  serviceStaysDown,
  allNodesStop("primary"),
  allNodesStop("standbys"),
  powerFailure,
  powerFailureAfterStop,
  primaryCannotStart,
  primaryLostWhileStandbyRestarts,
  hostLostInRestart(false),
  hostLostInRestart(true),
  fullVolume("space"),
  fullVolume("failover"),
];
