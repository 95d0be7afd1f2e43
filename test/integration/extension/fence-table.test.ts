/**
 * What can write when: every class of statements with its lease ending at every moment, on a real server whose processes
 * are held there. What is measured is the table of docs/internals/fence.md.
 */
import assert from "node:assert/strict";
import { after, before, describe, it } from "node:test";
import { FaultPoints, withFaultPoints } from "./fault-points.js";
import { FenceCells } from "./fence-cell.js";
import {
  autovacuum,
  classes,
  type Outcome,
  preparedSubscription,
  type Situation,
  type StatementClass,
  situations,
  subscription,
} from "./fence-classes.js";
import { type MeasuredRow, readPage, withTable, writePage } from "./fence-docs.js";
import { AutovacuumCells, SubscriptionCells } from "./fence-workers.js";
import { Server, serverMajor } from "./server.js";

const settings = {
  ...withFaultPoints(),
  autovacuum: "off",
  wal_level: "logical",
  max_prepared_transactions: "20",
  max_replication_slots: "20",
};

describe("what can write when", () => {
  const measured: MeasuredRow[] = [];
  let server: Server;
  let points: FaultPoints;
  let cells: FenceCells;

  before(async () => {
    server = await (await Server.create(settings)).start();
    await server.makeWritable();
    const observer = await server.connect();
    points = new FaultPoints(server, observer);
    cells = new FenceCells(server, points, observer);
    await cells.open();
  });
  after(() => server.destroy());

  type Row = Pick<StatementClass, "name" | "expected" | "harmless">;

  async function row(one: Row, measure: (situation: Situation) => Promise<Outcome>): Promise<void> {
    const outcomes: Outcome[] = [];
    for (const { key } of situations) outcomes.push(await measure(key));
    measured.push({ name: one.name, outcomes, harmless: one.harmless });
    assert.equal(outcomes.join(" "), one.expected);
    const written = outcomes.slice(1).includes("done");
    assert.equal(written, one.harmless !== undefined, "done without a lease: exactly what is said to be harmless");
  }

  for (const one of classes) {
    if ((one.since ?? 0) <= serverMajor()) it(one.name, () => row(one, (key) => cells.measure(one, key)));
  }

  describe("a subscription's worker", () => {
    let own: SubscriptionCells;
    before(async () => {
      own = await SubscriptionCells.create(server, points, cells);
    });

    it(subscription.name, () => row(subscription, (key) => own.measure(key)));
    if (serverMajor() >= preparedSubscription.since) {
      it(preparedSubscription.name, () => row(preparedSubscription, (key) => own.measure(key, true)));
    }
    if (serverMajor() >= 16) {
      it("does not confirm what its parallel worker has prepared when the lease ended", () => own.prepareInParallel());
    }
  });

  it(autovacuum.name, async () => {
    const own = await AutovacuumCells.create(server, cells);
    await row(autovacuum, (key) => own.measure(key));
  });

  it("is what docs/internals/fence.md says", () => {
    if (process.env.PG_REPLICA_WRITE_DOCS !== undefined) writePage(measured);
    const absent = [...classes, preparedSubscription]
      .filter(({ since }) => (since ?? 0) > serverMajor())
      .map(({ name }) => name);
    const page = readPage(absent);
    assert.equal(page, withTable(page, measured), "run `npm run fence-table`");
  });
});
