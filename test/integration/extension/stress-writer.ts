/** A client that writes as fast as it is let, and keeps account of what it was told. */
import type pg from "pg";
import { backendPid } from "./fault-points.js";
import type { FakeAgentServer } from "./server.js";

/** How a row is written; `row` is its number. */
const ways: ReadonlyArray<(client: pg.Client, writer: number, row: number) => Promise<unknown>> = [
  (client, writer, row) => client.query(`INSERT INTO written VALUES (${writer}, ${row})`),
  (client, writer, row) =>
    client.query({ name: "insert", text: "INSERT INTO written VALUES ($1, $2)", values: [writer, row] }),
  async (client, writer, row) => {
    await client.query("BEGIN");
    await client.query(`INSERT INTO written VALUES (${writer}, ${row})`);
    await client.query("COMMIT");
  },
  (client, writer, row) => client.query(`CALL write_row(${writer}, ${row})`),
];

export class StressWriter {
  readonly acknowledged: number[] = [];
  /** With 25006: must not be there. */
  readonly refused: number[] = [];
  /** The connection closed without an answer: may be there. */
  readonly closed: number[] = [];
  /** Rows whose write is under way or over. */
  rows = 0;
  private stopping = false;
  private client: pg.Client | undefined;

  constructor(
    private readonly server: FakeAgentServer,
    private readonly id: number,
  ) {}

  get pid(): number | undefined {
    return this.client === undefined ? undefined : backendPid(this.client);
  }

  /** How many rows the fence has kept from being acknowledged. */
  get fenced(): number {
    return this.refused.length + this.closed.length;
  }

  /** Until it is stopped. @throws what is neither an acknowledgement nor the fence */
  async run(): Promise<void> {
    while (!this.stopping) {
      this.client ??= await this.server.connect();
      await this.write(this.client);
    }
  }

  stop(): void {
    this.stopping = true;
  }

  private async write(client: pg.Client): Promise<void> {
    const row = ++this.rows;
    try {
      await ways[this.id % ways.length]?.(client, this.id, row);
      this.acknowledged.push(row);
    } catch (error) {
      const { code } = error as { code?: string };
      if (code === undefined) {
        this.closed.push(row);
        this.client = undefined;
        return;
      }
      if (code !== "25006") throw error;
      this.refused.push(row);
      await client.query("ROLLBACK");
    }
  }
}
