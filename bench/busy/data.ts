/** The database, which is loaded once and then copied to every node. */
import { randomBytes } from "node:crypto";
import { mkdirSync, rmSync, writeFileSync } from "node:fs";
import { basename, dirname, join } from "node:path";
import { prepareTable } from "../../src/cli/demo/cluster-writer.js";
import { freePort } from "../../src/cli/demo/free-ports.js";
import { Pgbench } from "../../test/clients/pgbench.js";
import { own, runTool } from "../../test/harness/installation.js";
import { StockServer } from "../lib/stock-server.js";
import { query } from "../scale/load.js";
import type { BusyOptions } from "./options.js";

export const probeTable = "probe";

export interface Template {
  /** Of the roles postgres and replicator. */
  readonly password: string;
  /** PostgreSQL's defaults, except for the number of connections. */
  readonly settings: Readonly<Record<string, string>>;
  /** Copies the data to each of these directories. All but the first become standbys. */
  copyTo(directories: readonly string[]): Promise<void>;
}

export function makeDirectory(path: string): string {
  mkdirSync(path, { mode: 0o700 });
  own(path);
  return path;
}

export async function createTemplate(directory: string, { bindir, scale, clients }: BusyOptions): Promise<Template> {
  const password = randomBytes(18).toString("base64url");
  const settings = { shared_buffers: "128MB", max_wal_size: "1GB", max_connections: String(clients + 50) };
  const server = new StockServer({ name: "data", directory: makeDirectory(directory), port: await freePort() }, bindir);
  const pwfile = join(directory, "password");
  writeFileSync(pwfile, `${password}\n`, { mode: 0o600 });
  own(pwfile);
  const database = ["--encoding=UTF8", "--locale=C.UTF-8", "--data-checksums", "--no-sync"];
  const auth = ["--username=postgres", "--auth=scram-sha-256", `--pwfile=${pwfile}`];
  await runTool(join(bindir, "initdb"), ["-D", server.pgdata, ...database, ...auth]);
  server.configure({ ...settings, wal_log_hints: "on", unix_socket_directories: directory });
  const rules = ["local all all", "host all all samenet", "host replication all samenet"];
  server.write("pg_hba.conf", rules.map((rule) => `${rule} scram-sha-256\n`).join(""));
  // A small max_wal_size leaves few segments to copy.
  await server.launch({ fsync: "off", max_wal_size: "64MB" });
  const config = { ...server.config, password };
  await Pgbench.initialize(bindir, config, scale);
  await prepareTable(config, probeTable);
  await query(config, `CREATE TABLE bulk (body text); CREATE ROLE replicator LOGIN REPLICATION PASSWORD '${password}'`);
  await server.stop();
  rmSync(join(server.pgdata, "postmaster.opts"));
  const copyTo = async (directories: readonly string[]) => {
    await Promise.all(directories.map((pgdata) => runTool("/bin/cp", ["-a", server.pgdata, pgdata])));
    for (const pgdata of directories.slice(1)) await makeStandby(pgdata, server.port, bindir);
    await runTool("/bin/sync", ["-f", directory]);
  };
  return { password, settings, copyTo };
}

/** Only a server that has been in recovery is taken for a standby. */
async function makeStandby(pgdata: string, port: number, bindir: string): Promise<void> {
  const server = new StockServer({ name: basename(pgdata), directory: dirname(pgdata), port }, bindir);
  server.write("standby.signal", "");
  await server.launch();
  await server.stop();
}
