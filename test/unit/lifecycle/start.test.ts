import assert from "node:assert/strict";
import { test } from "node:test";
import { finished, type Lifecycle } from "../../../src/lifecycle/record.js";
import { afterStep, nextStep, notBegun, type StartStep } from "../../../src/lifecycle/start.js";
import { type Verdict, withVerdict } from "../../../src/lifecycle/verdict.js";
import { order, restart } from "./fixtures.js";

/** What happens in the first run of a step: the verdict of its agent, and what the record gains. */
type Effects = Partial<Record<StartStep, { verdict?: Verdict; adds?: Lifecycle }>>;

const primary: Verdict = { kind: "primary", shutdownLsn: "0/300" };

/** Returns the steps that have work to do, and the kind of start. */
function run(initial: Lifecycle, effects: Effects = {}, isEmptied = false): string {
  const [shown, done] = [[] as string[], new Set<StartStep>()];
  let [record, progress] = [initial, notBegun];
  for (let step = nextStep({}, false, progress); step !== "start"; step = nextStep(record, isEmptied, progress)) {
    if (step === "hold" || step === "claim" || (step === "repair" && record.order)) shown.push(step);
    if (step === "repair" && record.order) record = finished(record, "complete");
    const usual: Verdict | null = step === "hold" || step === "claim" ? { kind: "standby" } : null;
    const { verdict = usual, adds } = (done.has(step) ? undefined : effects[step]) ?? {};
    done.add(step);
    record = { ...record, ...adds };
    if (verdict !== null) record = withVerdict(record, step === "hold" ? "hold" : "start", verdict);
    progress = afterStep(progress, step, verdict, record);
  }
  return [...shown, progress.permit === null ? "standby" : "primary"].join(" ");
}

test("only a verdict lets a server start as the primary", () => {
  assert.equal(run({}), "standby");
  assert.equal(run({ restart }), "claim standby");
  assert.equal(run({ restart }, { claim: { verdict: primary } }), "claim primary");
});

test("prepare does not repeat the blocked agent's claim", () => {
  assert.equal(run({ hold: "stop", restart }, { hold: { verdict: primary } }), "hold primary");
});

test("a reinit or a hold voids a permit", () => {
  const after = (adds: Lifecycle) => run({ restart }, { claim: { verdict: primary, adds } });
  assert.equal(after({ order }), "claim repair claim standby");
  assert.equal(after({ hold: "stop" }), "claim hold claim standby");
  const vote = { verdict: { kind: "hold", hold: "again" } } as const;
  assert.equal(run({ hold: "stop" }, { hold: { verdict: primary }, vote }), "hold hold standby");
});

test("a hold in the configured state directory precedes the repair, unless the data is gone", () => {
  assert.equal(run({ order }, { configure: { adds: { hold: "stop" } } }), "hold repair standby");
  assert.equal(run({ order, hold: "stop" }, {}, true), "repair hold standby");
});

test("a rejoin that the blocked agent has ordered goes ahead, and lifts the hold", () => {
  const hold = { verdict: { kind: "rejoin" }, adds: { order: { ...order, hold: "old" } } } as const;
  assert.equal(run({ hold: "old" }, { hold }), "hold repair standby");
});
