// Runs PgBouncer.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { existsSync } from "node:fs";
import { open, writeFile } from "node:fs/promises";
import { join } from "node:path";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { account } from "../harness/installation.js";
import { trackLog } from "../harness/logs.js";

const directories = [...(process.env.PATH ?? "").split(":"), "/usr/sbin"];

function program(): string {
  const found = directories.map((directory) => join(directory, "pgbouncer")).find((path) => existsSync(path));
  assert(found !== undefined, "no pgbouncer in PATH: run scripts/test.sh, or apt-get install pgbouncer");
  return found;
}

/** Listens on `port` and leads to `target`, both on the loopback address; runs until `stop`. */
export async function startPgbouncer(
  cluster: DemoCluster,
  port: number,
  target: number,
): Promise<{ readonly stop: () => Promise<void> }> {
  const users = join(cluster.directory, "pgbouncer-users");
  const file = join(cluster.directory, "pgbouncer.ini");
  const log = join(cluster.directory, "pgbouncer.log");
  await writeFile(users, `"${cluster.user}" "${cluster.password}"\n`, { mode: 0o644 });
  const lines = [
    "[databases]",
    `* = host=127.0.0.1 port=${target}`,
    "[pgbouncer]",
    "listen_addr = 127.0.0.1",
    `listen_port = ${port}`,
    "unix_socket_dir =",
    "auth_type = scram-sha-256",
    `auth_file = ${users}`,
    "pool_mode = transaction",
    // Sessions that HAProxy cut, or that were read-only, are not handed out again.
    "server_check_delay = 0",
    "server_check_query = select 1",
    "server_login_retry = 1",
    "",
  ];
  await writeFile(file, lines.join("\n"), { mode: 0o644 });
  const saveLog = trackLog(log);
  const output = await open(log, "a");
  // It refuses to run as root.
  const child: ChildProcess = spawn(program(), [file], {
    stdio: ["ignore", output.fd, output.fd],
    cwd: "/",
    ...account,
  });
  const ended = new Promise<void>((resolve, reject) => {
    child.on("error", reject);
    child.on("exit", () => resolve());
  });
  await output.close();
  return {
    stop: () => {
      saveLog();
      child.kill("SIGINT");
      return ended;
    },
  };
}
