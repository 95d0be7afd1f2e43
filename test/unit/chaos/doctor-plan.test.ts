import assert from "node:assert/strict";
import { test } from "node:test";
import { Random } from "../../../simulation/engine/random.js";
import { accidentNames } from "../../chaos/accident-plan.js";
import { type DoctorPlan, type LastingName, lastingNames, planDoctorRound } from "../../chaos/doctor/plan.js";
import { readOptions } from "../../chaos/options.js";

function planRun(seed: number, rounds: number, allowed = lastingNames, mostFaults = 2): DoctorPlan[] {
  const random = new Random(seed, 0);
  const plans: DoctorPlan[] = [];
  const used = (name: LastingName) => plans.filter(({ faults }) => faults.some(({ fault }) => fault === name)).length;
  while (plans.length < rounds) plans.push(planDoctorRound(random, { nodes: 3, mostFaults, allowed, used }));
  return plans;
}

const namesIn = ({ faults }: DoctorPlan) => faults.map(({ fault }) => fault);
const many = [1, 2, 3, 4, 5].flatMap((seed) => planRun(seed, 100));

test("the seed alone decides the lasting faults", () => {
  assert.deepEqual(planRun(1, 10), planRun(1, 10));
  assert.notDeepEqual(planRun(1, 10), planRun(2, 10));
});

test("as many rounds as there are lasting faults cover them all", () => {
  for (let seed = 0; seed < 10; seed++) {
    assert.deepEqual(new Set(planRun(seed, lastingNames.length).flatMap(namesIn)), new Set(lastingNames));
  }
});

test("a round has one or two faults on different nodes, and doctor runs on every node", () => {
  assert.deepEqual(new Set(many.map(({ faults }) => faults.length)), new Set([1, 2]));
  assert.deepEqual(new Set(many.map(({ asked }) => asked)), new Set([0, 1, 2]));
  for (const { faults } of many) {
    const nodes = faults.flatMap(({ node }) => node ?? []);
    assert.equal(new Set(nodes).size, nodes.length);
  }
});

test("only firewall faults hit the primary alone", () => {
  const onPrimary = many.flatMap(({ faults }) => faults.filter(({ node }) => node === 0).map(({ fault }) => fault));
  assert.deepEqual(new Set(onPrimary), new Set(["undialable", "cannotDial", "raftPortClosed", "postgresPortClosed"]));
});

test("the control and a failing hook have a round to themselves", () => {
  for (const faults of many.map(namesIn).filter(({ length }) => length > 1)) {
    assert(!faults.includes("none") && !faults.includes("hookFails"), String(faults));
  }
});

test("an accident is followed only by a fault that needs no login", () => {
  const plans = planRun(1, 60, ["hbaLockout", "catalogLock", "replayPaused", "hostDown"]).map(namesIn);
  const pairs = plans.filter((faults) => faults.length > 1 && accidentNames.some((name) => faults.includes(name)));
  assert.deepEqual(new Set(pairs.map(String)), new Set(["hbaLockout,hostDown", "catalogLock,hostDown"]));
});

test("a round has no more standby faults than there are standbys", () => {
  assert.equal(Math.max(...planRun(1, 20, ["hostDown"], 7).map(({ faults }) => faults.length)), 2);
});

test("the time limits of --doctor follow the lease", () => {
  const { leaseMs, resumeMs, doctor } = readOptions(["--doctor"]) ?? assert.fail();
  assert.deepEqual([leaseMs, resumeMs, doctor?.settleMs, doctor?.confirmMs], [1000, 30_000, 3000, 10_000]);
  const longer = readOptions(["--doctor", "--lease", "2000", "--only", "none,undialable", "--keep-going"])?.doctor;
  assert.deepEqual(
    [longer?.settleMs, longer?.confirmMs, longer?.only, longer?.keepsGoing],
    [6000, 13_000, ["none", "undialable"], true],
  );
});

test("options that do not go with --doctor, or need it, are refused", () => {
  assert.throws(() => readOptions(["--keep-going"]), /--keep-going needs --doctor/);
  assert.throws(() => readOptions(["--doctor", "--streams"]), /--doctor cannot be used with --streams/);
  assert.throws(() => readOptions(["--doctor", "--network", "loopback"]), /cannot be used with --network loopback/);
  assert.throws(() => readOptions(["--doctor", "--only", "flap"]), /--only knows none, .*, not "flap"/);
});
