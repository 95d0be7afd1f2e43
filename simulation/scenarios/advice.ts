/** For each state without writes, and each remedy that `doctor` names for it, a scenario applies that remedy alone. */
import { diagnose } from "../../src/control/diagnosis/diagnosis.js";
import { type Outage, outageOf } from "../../src/control/diagnosis/way-out.js";
import type { QuorumPolicy } from "../../src/control/state/policy.js";
import { singleCopy } from "../../src/control/view/copies.js";
import { stopForRestore } from "./generations.js";
import { leaveBehind } from "./lag.js";
import { examinedView } from "./liveness/doctor.js";
import { remediesIn } from "./remedies.js";
import type { Scenario, Script } from "./script.js";
import { makePrimary } from "./sites.js";
import { demote, following, quiet } from "./standby.js";

/** Node 2 is the primary at first, and alone in its site. The operator works on node 1. */
interface Case extends Pick<Scenario, "name" | "knobs"> {
  cause(script: Script): Promise<unknown>;
  /** The whole advice. Remedies that lose nothing must come first. */
  readonly remedies: readonly string[];
}

const never = Number.POSITIVE_INFINITY;
const withLoss = "failover --allow-data-loss";
const promotion = "promote-cluster --allow-data-loss";

/** Node 2 is lost once `prepare` has taken effect. */
const lostAfter =
  (prepare: (script: Script) => unknown = () => undefined) =>
  async (script: Script) => {
    await prepare(script);
    await script.sleep(script.leaseMs);
    script.crashMachine(2, never);
    script.reconnect();
  };

function under(quorum: QuorumPolicy, witnesses = 0): NonNullable<Scenario["knobs"]> {
  return { quorum: true, witnesses, sites: { document: { quorum }, cascades: false } };
}

const cases: Readonly<Record<Outage, readonly [Case, ...Case[]]>> = {
  "no-majority": [
    {
      name: "minority",
      cause: lostAfter((script) => script.crashMachine(3, never)),
      remedies: ["start n2 n3", "force-quorum"],
    },
  ],
  stopped: [
    {
      name: "restore",
      cause: async (script) => script.crashMachine((await stopForRestore(script)).id, never),
      remedies: ["operation cancel"],
    },
  ],
  paused: [
    {
      name: "paused",
      cause: lostAfter((script) => script.agent(1).command("pause", {})),
      remedies: ["start n2", "resume"],
    },
  ],
  "primary-awaited": [
    {
      name: "tagged",
      cause: lostAfter(async (script) => {
        script.agent(1).command("maintenance", { node: "n3", on: true });
        await script.tag(1, { nofailover: true });
      }),
      remedies: ["start n2", "untag n1", "maintenance off n3"],
    },
    {
      name: "delayed",
      knobs: { witnesses: 1 },
      cause: lostAfter((script) => script.host(1).delayReplay(3_600_000)),
      remedies: ["start n2", "undelay n1"],
    },
  ],
  "no-candidate": [
    {
      name: "lag",
      knobs: { maximumLagTimeMs: 5000 },
      cause: lostAfter((script) => leaveBehind(script, 10_000)),
      remedies: ["start n2", withLoss],
    },
    {
      name: "best-is-tagged",
      knobs: { quorum: true },
      cause: lostAfter(async (script) => {
        await script.tag(3, { nofailover: true });
        script.cutReplication(1);
      }),
      remedies: ["start n2", "untag n3", withLoss],
    },
  ],
  "not-opening": [
    {
      name: "not-followed",
      knobs: { quorum: true },
      async cause(script) {
        await lostAfter(() => script.cutReplication(1))(script);
        script.cutReplication(3);
      },
      remedies: ["repair n3", "start n2", "failover --candidate NODE --allow-data-loss"],
    },
    {
      name: "primary-site-lost",
      knobs: under({ second_site: "required" }),
      cause: lostAfter(),
      remedies: ["start n2", "config unset quorum.second_site"],
    },
    {
      name: "strict-primary-lost",
      knobs: under({ strict: true }, 1),
      cause: lostAfter(),
      remedies: ["start n2", "config set quorum.strict=off"],
    },
  ],
  "commits-wait": [
    {
      name: "required-site-lost",
      knobs: under({ second_site: "required" }),
      cause: lostAfter((script) => makePrimary(script, 1)),
      remedies: ["config unset quorum.second_site"],
    },
    {
      name: "strict-standby-lost",
      knobs: under({ strict: true }, 1),
      cause: lostAfter((script) => makePrimary(script, 1)),
      remedies: ["config set quorum.strict=off"],
    },
  ],
  "standby-cluster": [
    {
      name: "upstream-lost",
      knobs: { swaps: quiet },
      async cause(script) {
        await following(script);
        script.cluster.remote.isCutOff = true;
      },
      remedies: [promotion, "set-upstream"],
    },
    {
      name: "demoted",
      knobs: { swaps: { ...quiet, startsAsStandby: false } },
      cause: demote,
      remedies: ["promote-cluster", promotion, "set-upstream"],
    },
  ],
};

/** The first runs only on real servers. The others give the writes to the other cluster, as in `standby.ts`. */
const testedElsewhere = ["force-quorum", "promote-cluster", "set-upstream"];

async function apply(script: Script, remedy: string): Promise<unknown> {
  const ids = [...remedy.matchAll(/\bn(\d)/g)].map(([, id]) => Number(id));
  const [id = 0] = ids;
  const agent = script.agent(1);
  const [verb, , rule = ""] = remedy.split(" ");
  const allow_data_loss = remedy.endsWith("--allow-data-loss");
  switch (verb) {
    case "start":
      return ids.map((one) => script.switchOn(one));
    case "repair":
      return script.reconnect();
    case "untag":
      return script.tag(id, { nofailover: false });
    case "undelay":
      return script.host(id).delayReplay(0);
    case "maintenance":
      return agent.command("maintenance", { node: `n${id}`, on: false });
    case "operation":
      return agent.command("cancelOperation", { id: script.state.stop?.operation });
    case "config":
      return agent.command("configChange", { patch: { quorum: { [rule.replace(/^quorum\.|=off$/g, "")]: "off" } } });
    case "resume":
      return agent.command("resume", {});
    case "failover":
      return agent.command("failover", { allow_data_loss, ...(remedy.includes("NODE") && { target: "n1" }) });
    case "promote-cluster":
      return agent.command("promoteCluster", { allow_data_loss });
    default:
      throw new Error(`cannot apply "${remedy}"`);
  }
}

function scenarioOf(outage: string, { name, knobs = {}, cause, remedies }: Case, remedy: string): Scenario {
  return {
    name: `advice-${name}-${remedy.split(" ")[0]}`,
    text: `In the state "${outage}", doctor advises "${remedy}", which brings writes back.`,
    knobs,
    async run(script) {
      script.swaps.isScripted = true;
      if (script.state.standby === undefined) await makePrimary(script, 2);
      await cause(script);
      await script.sleep(4 * script.leaseMs);
      const view = await examinedView(script, script.agent(1));
      const found = `${outageOf(view)}: ${remediesIn(diagnose(view)).join("; ")}`;
      script.expect(found === `${outage}: ${remedies.join("; ")}`, `other advice than ${found}`);
      script.expect(view.planned === undefined || outage === "stopped", `a failure, and not: ${view.planned}`);
      script.expect(singleCopy(view) === null, "no word of commits with one copy while none is acknowledged");
      await apply(script, remedy);
      await script.acknowledged();
      script.swaps.isScripted = script.cluster.remote.isCutOff = false;
    },
  };
}

export const advice: readonly Scenario[] = Object.entries(cases).flatMap(([outage, list]) =>
  list.flatMap((one) =>
    one.remedies.filter((remedy) => !testedElsewhere.includes(remedy)).map((remedy) => scenarioOf(outage, one, remedy)),
  ),
);
