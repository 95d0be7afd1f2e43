/** A server without an agent. The benchmark does what the agent would do before and after `prepare`. */
import { execFile } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import type { RejoinIntent } from "../../src/postgres/types.js";
import { account, bindir, own, runTool } from "../../test/harness/installation.js";
import { Server } from "../../test/harness/server.js";
import { waitFor } from "../../test/harness/wait.js";

const prepareProgram = fileURLToPath(new URL("./prepare-process.js", import.meta.url));
const [term, index] = [2, 5];

export class RejoinServer extends Server {
  override get dsn(): string {
    return dsnOf(this.port);
  }

  /** Writes the fencing token that `prepare` expects to find on its source. */
  async writeToken(): Promise<void> {
    await this.query(`SET allow_system_table_mods = on; CREATE SCHEMA pg_replica;
      CREATE TABLE pg_replica.token AS SELECT ${term}::bigint AS term, ${index}::bigint AS index`);
  }

  async follow(dsn: string): Promise<void> {
    this.write("postgresql.auto.conf", `primary_conninfo = '${dsn}'\n`);
    this.write("standby.signal", "");
    await this.start();
  }

  async promote(): Promise<void> {
    await runTool("pg_ctl", ["-D", this.pgdata, "-w", "promote"]);
    await this.query("CHECKPOINT");
  }

  async waitForReplay(primary: Server): Promise<void> {
    const lsn = await primary.value("SELECT pg_current_wal_lsn()");
    const sql = `SELECT pg_last_wal_replay_lsn() >= '${lsn}' FROM pg_stat_wal_receiver WHERE status = 'streaming'`;
    await waitFor(`${this.name} to replay ${lsn}`, async () => (await this.value(sql)) === true);
  }

  async requestRejoin(method: RejoinIntent["method"], source: Server, dsn = source.dsn): Promise<void> {
    const intent: RejoinIntent = {
      format: 1,
      token: `${term}.${index}`,
      source: { node: source.name, dsn },
      method,
      why: "this node is ahead of the fork",
      timeline: Number(await source.value("SELECT timeline_id FROM pg_control_checkpoint()")),
      systemIdentifier: String(await source.value("SELECT system_identifier FROM pg_control_system()")),
    };
    mkdirSync(this.#stateDir, { recursive: true, mode: 0o700 });
    own(this.#stateDir);
    this.write("pg_replica/rejoin.json", JSON.stringify(intent));
  }

  async prepare(expected: "rebuilt" | "rewound"): Promise<void> {
    const user = account === null ? [] : [account.uid, account.gid].map(String);
    const args = [prepareProgram, bindir, this.pgdata, this.#stateDir, ...user];
    const { stdout, stderr } = await promisify(execFile)(process.execPath, args);
    if (stdout.trim() !== expected) throw new Error(`${this.name} was not ${expected}: ${stderr}`);
  }

  get #stateDir(): string {
    return join(this.pgdata, "pg_replica");
  }
}

export const dsnOf = (port: number) => `host=127.0.0.1 port=${port} user=postgres dbname=postgres`;
