import assert from "node:assert/strict";
import { test } from "node:test";
import { RefusalMonitor } from "../../../../src/agent/server/refusal-monitor.js";
import type { StandbySample } from "../../../../src/control/server/stalls/standby-sample.js";
import { lsnAt, receiver, repairOf, standby } from "../../control/server/stalls/samples.js";

const refused = standby({ receiver: null, waitEvent: "RecoveryRetrieveRetryInterval" });

class Node {
  readonly notices: string[] = [];
  couldStream = true;
  isUpstreamRunning = true;
  #file: string | null = null;
  #nowMs = 0;
  #monitor = this.#start();

  #start(rejoinGivenUp = ""): RefusalMonitor {
    const writeFile = async (_: string, text: string) => {
      this.#file = text;
    };
    return new RefusalMonitor({
      store: { readFile: async () => this.#file, writeFile },
      couldStream: async () => this.couldStream,
      rejoinGivenUp,
      recordNotice: async (what) => void this.notices.push(what),
    });
  }

  restart(rejoinGivenUp = ""): this {
    this.#monitor = this.#start(rejoinGivenUp);
    return this;
  }

  async run(seconds: number, sample: (nowMs: number) => StandbySample = () => refused) {
    for (let second = 0; second < seconds; second++, this.#nowMs += 1000)
      await this.#monitor.check(sample(this.#nowMs), this.isUpstreamRunning, this.#nowMs);
    const repair = repairOf(this.#monitor.sample);
    await this.#monitor.noteRepair(repair?.cause);
    return repair?.remedy ?? null;
  }
}

test("a standby that cannot stream is restarted once and re-cloned once, until it has streamed again", async () => {
  const node = new Node();
  assert.deepEqual([await node.run(39), await node.run(60)], [null, "restart"]);
  assert.equal(await node.restart().run(45, (pid) => standby({ receiver: { ...receiver, pid } })), "rebuild");
  assert.equal(await node.restart().run(600), null);
  assert.equal(node.notices.length, 2);
  await node.run(2, () => standby());
  assert.equal(await node.run(45), "restart");
});

test("a re-clone that was given up is tried again, also after a further restart", async () => {
  const node = new Node();
  assert.deepEqual([await node.run(45), await node.restart().run(45)], ["restart", "rebuild"]);
  await node.restart("2.5").run(1);
  assert.equal(await node.restart().run(45), "rebuild");
});

test("time during which the upstream is down or refuses the login does not count toward a repair", async () => {
  for (const condition of ["couldStream", "isUpstreamRunning"] as const) {
    const node = new Node();
    node[condition] = false;
    assert.equal(await node.run(600), null);
    node[condition] = true;
    assert.deepEqual([await node.run(25), await node.run(20)], [null, "restart"]);
  }
});

test("a standby that stays connected, replays, is delayed or has not retried yet is left alone", async () => {
  const samples = [
    () => standby(),
    (nowMs: number) => ({ ...refused, replayLsn: lsnAt(nowMs) }),
    () => ({ ...refused, waitEvent: "RecoveryApplyDelay" }),
    () => ({ ...refused, retryIntervalMs: 600_000 }),
  ];
  for (const sample of samples) assert.equal(await new Node().run(600, sample), null);
});

test("a failover withdraws a due repair, but repeated failovers do not prevent it", async () => {
  const node = new Node();
  const pledge = () => node.run(2, () => ({ ...refused, hasUpstream: false }));
  for (let round = 0; round < 4; round++) {
    await node.run(12);
    assert.equal(await pledge(), null);
  }
  assert.equal(await node.run(12), "restart");
});
