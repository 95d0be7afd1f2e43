import { fromLsn } from "../world/postgres/wal.js";
import type { Scenario } from "./script.js";

export const streamsWaitForStandbys: Scenario = {
  name: "streams-wait-for-standbys",
  text: "No change leaves the cluster in the first seconds for which the standbys receive nothing.",
  knobs: { retention: true },
  async run(script) {
    const first = await script.steady();
    await script.sleep(3 * script.leaseMs);
    script.cutReplication(first.id);
    await script.sleep(4000);
    await script.acknowledged();
    script.crashMachine(first.id, Number.POSITIVE_INFINITY);
    await script.until("a new primary", () => script.cluster.writable);
    script.expect(script.world.marks.get("streamSurvived") === 1, "the streams to be checked");
    script.reconnect();
  },
};

export const consumerAheadOfSuccessor: Scenario = {
  name: "consumer-ahead-of-successor",
  text: "A new primary gives up a slot whose consumer has confirmed lost WAL, and records the loss.",
  knobs: { retention: true, witnesses: 1 },
  async run(script) {
    const [primary, standby] = await script.pair();
    await script.until("a copy of the slot", () => standby.retained.slots.has("cdc0"));
    script.crashMachine(standby.id, Number.POSITIVE_INFINITY);
    const { name } = await script.until("a consumer to pass the standby", () =>
      script.state.slots?.slots.find(({ logical }) => logical && fromLsn(logical.confirmedLsn) > standby.written),
    );
    script.crashMachine(primary.id, Number.POSITIVE_INFINITY);
    script.switchOn(standby.id);
    await script.successorOf(primary);
    script.expect(!standby.retained.slots.has(name), `slot ${name} to be dropped`);
  },
};

export const restartEndsReader: Scenario = {
  name: "restart-ends-reader",
  text: "A transaction on a standby ends with its server, however soon that starts again.",
  knobs: { retention: true },
  async run(script) {
    const [, standby] = await script.pair();
    await script.until("an open transaction", () => standby.retained.readerHorizon !== null);
    script.crashMachine(standby.id);
    script.expect(standby.retained.readerHorizon === null, "the transaction to have ended");
  },
};
