/** Volumes that are slow or hang, under the default settings. */
import { describeOutlook } from "../../src/control/diagnosis/outlook.js";
import { tokensEqual } from "../../src/control/values/token.js";
import type { AgentHost } from "../world/agent/host.js";
import { serverVolumes, tableVolumes, type VolumeKind, volumeKinds } from "../world/postgres/volumes.js";
import { examinedView, runDoctor } from "./liveness/doctor.js";
import type { Scenario, Script } from "./script.js";

const timeoutMs = 15_000;
const knobs = { hasSeparateVolumes: true, unresponsiveTimeoutMs: timeoutMs, crashRecoveryTimeoutMs: 30_000 };

/** Begins at a random moment between two test writes. */
async function settledPrimary(script: Script): Promise<AgentHost> {
  await script.steady();
  await script.sleep(script.leaseMs * script.cluster.random.between(2, 3));
  return script.steady();
}

export function hungVolumeOf(kind: VolumeKind, quorum: boolean): Scenario {
  return {
    name: `hung-${kind}-volume-${quorum ? "quorum" : "async"}`,
    text: "When one of the primary's volumes hangs, writes are back within unresponsive_timeout plus 15 s.",
    knobs: { ...knobs, quorum },
    async run(script) {
      const primary = await settledPrimary(script);
      const sinceMs = script.world.nowMs;
      // By default, the agent's state is in the data directory.
      const sharesVolume = kind === "data" || script.cluster.random.chance(0.5);
      primary.volumes.hang(sharesVolume ? [kind, "state"] : [kind]);
      await script.successorOf(primary);
      await script.acknowledged();
      const outageMs = Math.round(script.world.nowMs - sinceMs);
      script.expect(
        outageMs > timeoutMs && outageMs <= timeoutMs + 15_000,
        `writes sooner or later than after ${outageMs} ms`,
      );
    },
  };
}

/** Expects that the primary outlasts the fault and the recovery from it. */
async function expectNoFailover(script: Script, what: string, forMs: number): Promise<void> {
  const token = script.state.current;
  await script.sleep(forMs + 2 * script.leaseMs);
  await script.acknowledged();
  script.expect(tokensEqual(script.state.current, token), `no failover after ${what}`);
}

export const equallyHungVolumes: Scenario = {
  name: "equally-hung-volumes",
  text: "If the same volume hangs on every node, the primary stays, also when the standbys recover first.",
  knobs: { ...knobs, quorum: true, writeEveryMs: 500 },
  async run(script) {
    const primary = await settledPrimary(script);
    for (const kinds of [...serverVolumes.map((kind) => [kind]), volumeKinds]) {
      for (const host of script.hosts) host.volumes.hang(kinds, host === primary ? 25_000 : 22_000);
      await expectNoFailover(script, `${kinds} hung everywhere`, 25_000);
    }
  },
};

const equallySlowVolumes: Scenario = {
  name: "equally-slow-volumes",
  text: "If every node's volumes are so slow that the primary counts as unresponsive, it stays.",
  knobs: { ...knobs, writeEveryMs: 500 },
  async run(script) {
    await settledPrimary(script);
    for (const kinds of [tableVolumes, serverVolumes]) {
      for (const host of script.hosts) host.volumes.slow(kinds, 20_000, 50_000);
      await expectNoFailover(script, `${kinds} were slow everywhere`, 50_000);
    }
  },
};

const pausedVolumes: Scenario = {
  name: "volumes-pause-for-snapshot",
  text: "A pause of 10 s on any of the primary's volumes causes no failover.",
  knobs: { ...knobs, writeEveryMs: 500 },
  async run(script) {
    const primary = await settledPrimary(script);
    for (const kinds of [...volumeKinds.map((kind) => [kind]), volumeKinds]) {
      primary.volumes.hang(kinds, 10_000);
      await expectNoFailover(script, `a pause of ${kinds}`, 10_000);
    }
  },
};

export const refusedProbe: Scenario = {
  name: "refused-probe-is-no-recovery",
  text: "A primary that has given up for its health stays fenced until it is replaced, although its probes are answered.",
  knobs: { ...knobs, quorum: true },
  async run(script) {
    const primary = await settledPrimary(script);
    primary.volumes.slow(["wal"], 2 * timeoutMs);
    await script.until("the primary to give up", () => !primary.isLive());
    await script.until("a change of primary", () => script.cluster.writable);
    script.expect(!primary.mayWrite(), "another node to accept writes first");
  },
};

const slowPrimary: Scenario = {
  name: "slow-primary-stays",
  text: "A primary whose commits take over 10 s stays, and doctor names the command that replaces it.",
  knobs: { ...knobs, writeEveryMs: 500 },
  async run(script) {
    const primary = await settledPrimary(script);
    const token = script.state.current;
    primary.volumes.slow(["wal"], 11_000);
    await script.sleep(4 * timeoutMs);
    script.expect(tokensEqual(script.state.current, token) && primary.mayWrite(), "no failover");
    const { members } = await examinedView(script, script.agent(primary.id));
    const advice = members.flatMap(({ findings = [] }) => findings).find(({ subject }) => subject === "commits")?.fix;
    script.expect(/failover --candidate (?!NODE)/.test(advice ?? ""), `advice that names a candidate, not ${advice}`);
  },
};

const slowStandbys: Scenario = {
  name: "slow-standbys-delay-failover",
  text: "Doctor says that a failover would take long only if every candidate is slow.",
  knobs: { ...knobs, quorum: true },
  async run(script) {
    const [primary, standby, other] = await script.trio();
    for (const [host, verdict] of [
      [standby, /would work/],
      [other, /would take long/],
    ] as const) {
      host.volumes.slow(tableVolumes, 2000);
      await script.sleep(20_000);
      const outlook = await runDoctor(script, script.agent(primary.id));
      const said = outlook === null ? "nothing" : describeOutlook(outlook);
      script.expect(verdict.test(said), `doctor to say ${verdict}, not ${said}`);
    }
  },
};

export const sickVolumes: readonly Scenario[] = [
  ...serverVolumes.flatMap((kind) => [hungVolumeOf(kind, false), hungVolumeOf(kind, true)]),
  equallyHungVolumes,
  equallySlowVolumes,
  pausedVolumes,
  refusedProbe,
  slowPrimary,
  slowStandbys,
];
