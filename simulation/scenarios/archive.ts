import { walGuard } from "../../src/control/retention/slot-rules.js";
import { tokensEqual } from "../../src/control/values/token.js";
import { shortageMs } from "../world/cluster/retention.js";
import { segmentSize } from "../world/postgres/slots.js";
import { fromLsn } from "../world/postgres/wal.js";
import type { Scenario } from "./script.js";

export const timelineBetweenTenures: Scenario = {
  name: "timeline-between-tenures",
  text: "A primary archives another node's timeline in its history, even if the log names its own earlier promotion as the parent.",
  knobs: { retention: true, witnesses: 1, shipRecords: 1 },
  async run(script) {
    const { retention } = script.cluster;
    const [first, second] = await script.pair();
    const firstToken = await script.until("its token", () => script.state.current);
    await script.until("the archive position to be recorded", () => script.state.archive);
    retention.isArchiveDown = true;

    script.agent(first.id).propose({ type: "handover", from: firstToken, target: second.id });
    await script.until("the other node to leave recovery", () => second.phase === "primary");
    // The server completes a segment before the agent writes its marker.
    for (let count = 0; count < segmentSize; count++) second.append();
    const beforeMarker = second.written;
    await script.until("the first node to receive that segment", () => first.written >= beforeMarker);
    script.crashMachine(second.id, Number.POSITIVE_INFINITY);

    await script.until("the first node to be the primary again", () => script.cluster.writable === first);
    const parent = script.state.promotions.at(-1)?.parent ?? null;
    script.expect(tokensEqual(parent, firstToken), "its own promotion to be the parent");
    retention.isArchiveDown = false;
  },
};

export const archiveAheadOfSuccessor: Scenario = {
  name: "archive-ahead-of-successor",
  text: "The first segments of a short-lived primary are archived, although its predecessor had archived past their position.",
  knobs: { retention: true },
  async run(script) {
    const { retention } = script.cluster;
    const [first, ...standbys] = await script.trio();
    await script.until("the WAL guards", () => script.hosts.every(({ retained }) => retained.isGuarded));
    script.cutReplication(first.id);
    const farAhead = first.written + 5 * segmentSize;
    await script.until("the archive to be ahead", () => fromLsn(script.state.archive?.fromLsn ?? "0/0") > farAhead);
    retention.isArchiveDown = true;
    script.crashMachine(first.id, Number.POSITIVE_INFINITY);

    const second = await script.until("a promotion", () => standbys.find(({ phase }) => phase === "primary"));
    for (let count = 0; count < 2 * segmentSize; count++) second.append();
    await script.beforeStep(second.id, "review the archive queue");
    // It never records its own archive position.
    script.freezeAgent(second.id, script.leaseMs);
    await script.sleep(script.leaseMs / 2);
    script.crashMachine(second.id, Number.POSITIVE_INFINITY);
    script.switchOn(first.id);
    script.reconnect();
    await script.successorOf(second);
  },
};

export const restartAfterShortage: Scenario = {
  name: "restart-after-shortage",
  text: "A standby that gave up WAL for lack of space, and was then down for long, has time to retain it again.",
  knobs: { retention: true },
  async run(script) {
    const [, standby] = await script.pair();
    const { slots } = standby.retained;
    await script.until("the standby to retain WAL", () => standby.retained.isGuarded);
    await script.sleep(script.leaseMs);
    script.cluster.retention.isArchiveDown = true;
    script.cluster.retention.areConsumersDown = true;
    standby.retained.shortUntilMs = Number.POSITIVE_INFINITY;
    await script.until("the standby to give up that WAL", () => !slots.has(walGuard));
    standby.retained.shortUntilMs = script.world.nowMs;
    script.crashMachine(standby.id, 2 * shortageMs);
    await script.until("the standby to stream again", () => standby.upstream);
    script.freezeAgent(standby.id, shortageMs / 3);
    await script.sleep(2 * shortageMs);
  },
};
