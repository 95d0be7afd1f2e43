import assert from "node:assert/strict";
import { test } from "node:test";
import { compareRows, type Delivery, judgeDelivery, noticeAbout } from "../../chaos/streams/compare.js";
import { Decoded } from "../../chaos/streams/decoded.js";

const clean = { errors: [], resynchronize: null };
const modes = ["quorum", "async"] as const;
const lost = 'The promotion of b lost replication slot "outbound": this server has removed WAL that the slot needs.';

function delivery(received: number[], changes: Partial<Delivery> = {}): Delivery {
  const difference = compareRows({ required: [1, 2, 3], existing: [1, 2, 3, 4], received });
  return { difference, stoppedBy: null, notice: null, mayRepeat: false, isOutbound: true, ...changes };
}

test("a complete stream passes in any order, with or without a row that was committed during the comparison", () => {
  for (const mode of modes) {
    assert.deepEqual(judgeDelivery(delivery([3, 1, 2]), mode), clean);
    assert.deepEqual(judgeDelivery(delivery([1, 2, 3, 4]), mode), clean);
  }
});

test("a silent gap is an error in both modes", () => {
  for (const mode of modes) {
    assert.deepEqual(judgeDelivery(delivery([1, 3]), mode), {
      errors: ["without an error or a notice, 1 rows are missing: 2"],
      resynchronize: null,
    });
  }
});

test("a gap that history or an error reports is allowed only in asynchronous mode", () => {
  const refusal = 'ERROR: replication slot "outbound" does not exist';
  const cases = [
    [delivery([1, 3], { notice: lost }), lost],
    [delivery([1], { stoppedBy: "", notice: lost }), lost],
    [delivery([1], { stoppedBy: refusal }), refusal],
  ] as const;
  for (const [reported, reason] of cases) {
    assert.deepEqual(judgeDelivery(reported, "async"), {
      errors: [],
      resynchronize: reason,
      excuse: "asynchronousMode",
    });
    assert.deepEqual(judgeDelivery(reported, "quorum").errors, [`has a gap in quorum mode: ${reason}`]);
  }
});

test("a stream that stalls, or fails to decode, is an error in both modes", () => {
  const corrupt = "ERROR: pg_attribute catalog is missing 1 attribute(s) for relation OID 16459";
  for (const mode of modes) {
    assert.deepEqual(judgeDelivery(delivery([1, 2, 3], { stoppedBy: "" }), mode).errors, ["stopped without an error"]);
    assert.deepEqual(judgeDelivery(delivery([1], { stoppedBy: corrupt }), mode).errors, [`stopped: ${corrupt}`]);
  }
});

test("a repeated row is an error only for a receiver that tracks its position", () => {
  assert.match(judgeDelivery(delivery([1, 2, 2, 3]), "async").errors.join(), /1 rows arrived more than once: 2/);
  assert.deepEqual(judgeDelivery(delivery([1, 2, 2, 3], { mayRepeat: true }), "quorum"), clean);
});

test("a row that the source lacks is allowed only if the source is an asynchronous cluster", () => {
  const extra = /1 rows are not in the source: 9/;
  assert.deepEqual(judgeDelivery(delivery([1, 2, 3, 9]), "async"), { ...clean, excuse: "asynchronousMode" });
  assert.match(judgeDelivery(delivery([1, 2, 3, 9]), "quorum").errors.join(), extra);
  assert.match(judgeDelivery(delivery([1, 2, 3, 9], { isOutbound: false }), "async").errors.join(), extra);
});

test("a notice must name the stream and report a loss", () => {
  const history = ["The promotion of b lost 3 transactions.", 'Node a created replication slot "lagging".', lost];
  assert.equal(noticeAbout("outbound", history), lost);
  assert.equal(noticeAbout("lagging", history), null);
});

const row = (id: number, shapes: number) =>
  `table public.stream_rows: INSERT: id[bigint]:${id} shapes[integer]:${shapes}`;
const shape = (column: string) => `table public.shape_1_0: INSERT: id[bigint]:7 ${column}[character varying]:'note_0'`;

function decode(...lines: string[]): Decoded {
  const decoded = new Decoded();
  for (const line of lines) decoded.add(line);
  return decoded;
}

test("only complete transactions count as decoded", () => {
  const other = "table public.load_1: INSERT: id[bigint]:5";
  const { ids, garbled } = decode(
    ...["BEGIN", row(6, 0)],
    ...["BEGIN", row(7, 1), shape("note_0"), "COMMIT"],
    ...["BEGIN", other, "COMMIT"],
    ...["BEGIN", row(8, 0)],
  );
  assert.deepEqual({ ids, garbled }, { ids: [7], garbled: [] });
});

test("a change that is skipped, or decoded with a later column name, is reported", () => {
  assert.deepEqual(decode("BEGIN", row(7, 1), shape("note_7"), "COMMIT").garbled, [
    `decoded a row wrongly: ${shape("note_7")}`,
  ]);
  assert.deepEqual(decode("BEGIN", row(7, 2), shape("note_0"), "COMMIT").garbled, [
    "decoded 1 of the 2 changes that accompany row 7",
  ]);
  assert.equal(decode("BEGIN", shape("note_0"), "COMMIT").garbled.length, 1);
});
