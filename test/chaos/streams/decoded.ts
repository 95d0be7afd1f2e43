// Reads the output of test_decoding. Pure.

/**
 * A row of stream_rows gives the number of rows that its transaction wrote to the tables shape_*. Each of those holds the
 * name that its column had at the time, so decoding it with the wrong catalog rows shows.
 */
const streamRow = /^table public\.stream_rows: INSERT: id\[bigint\]:(-?\d+) shapes\[integer\]:(\d+)$/;
const shapeRow = /^table public\.shape_\w+: INSERT: id\[bigint\]:\d+ (note_\d+)\[character varying\]:'\1'$/;

export class Decoded {
  /** The rows of stream_rows in complete transactions. */
  readonly ids: number[] = [];
  /** The transactions that were decoded wrongly. */
  readonly garbled: string[] = [];
  #transaction: string[] = [];

  /** A transaction that a lost connection cut short is sent again from its beginning. */
  add(line: string): void {
    if (line === "BEGIN") this.#transaction = [];
    else if (line === "COMMIT") this.#commit();
    else if (/^table public\.(stream_rows|shape_)/.test(line)) this.#transaction.push(line);
  }

  #commit(): void {
    const [first, ...shapes] = this.#transaction.splice(0);
    if (first === undefined) return;
    const [, id, count] = streamRow.exec(first) ?? [];
    const wrong = id === undefined ? first : shapes.find((line) => !shapeRow.test(line));
    if (wrong !== undefined) this.garbled.push(`decoded a row wrongly: ${wrong}`);
    else if (shapes.length !== Number(count)) {
      this.garbled.push(`decoded ${shapes.length} of the ${count} changes that accompany row ${id}`);
    }
    if (id !== undefined) this.ids.push(Number(id));
  }
}
