/** A cluster of Patroni 4 on machines, with etcd, HAProxy, a writing application and a logical consumer. */
import assert from "node:assert/strict";
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { readFileSync, writeFileSync } from "node:fs";
import { setTimeout as delay } from "node:timers/promises";
import { withClient } from "../../../src/cli/demo/cluster-writer.js";
import { bindir } from "../../harness/installation.js";
import { waitFor } from "../../harness/wait.js";
import type { Machine } from "../../lab/machines.js";
import { debianProgram } from "../../support/debian-programs.js";

export const pgdata = "/var/lib/postgresql/data";
export const patroniFile = "/etc/patroni.yml";
export const password = "it's secret";
/** HAProxy listens on the test's own host. */
export const ports = { primary: 5000, north: 5001, sync: 5002 };

const timeoutMs = 120_000;
const asPostgres = "setpriv --reuid=postgres --regid=postgres --init-groups env HOME=/var/lib/postgresql";

/** The service's environment has the passwords. */
const environment = `WALG_FILE_PREFIX=/archive PATRONI_SUPERUSER_PASSWORD="${password}" PATRONI_RESTAPI_USERNAME=api PATRONI_RESTAPI_PASSWORD=api-secret`;
export const patronictl = `${environment} ${debianProgram("patronictl")} -c ${patroniFile}`;

/** As Debian's unit does, this starts Patroni only if it has a file. */
export const startPatroni = `test -e ${patroniFile}; cd /
${environment} setsid ${asPostgres} ${debianProgram("patroni")} ${patroniFile} >> /var/log/patroni.log 2>&1 < /dev/null &
echo $! > /run/patroni.pid`;

export function createApiCertificate(directory: string, machines: readonly Machine[]): void {
  const names = machines.map(({ address }) => `IP:${address}`).join();
  const command = `openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 900 -subj /CN=api \
    -addext subjectAltName=${names} -keyout api.key -out api.crt; chown postgres api.key; chmod 755 .`;
  execFileSync("sh", ["-ec", command], { cwd: directory, stdio: "pipe" });
}

export async function startEtcd(machine: Machine): Promise<void> {
  const url = `http://${machine.address}:2379`;
  await machine.run(`setsid etcd --data-dir /var/lib/etcd --listen-client-urls ${url} --advertise-client-urls ${url} \
    > /var/log/etcd.log 2>&1 < /dev/null &`);
  await machine.waitForCommand(`curl -sf ${url}/health`);
}

interface Own {
  readonly tags: object;
  readonly parameters?: object;
}

export async function installPatroni(machine: Machine, etcd: Machine, directory: string, own: Own): Promise<void> {
  const { name, address } = machine;
  const [certfile, keyfile] = [`${directory}/api.crt`, `${directory}/api.key`];
  const dcs = {
    ttl: 20,
    loop_wait: 1,
    retry_timeout: 8,
    synchronous_mode: true,
    synchronous_mode_strict: true,
    // Patroni would restart the standbys to copy a declared slot, and again whenever it fails to advance a copy.
    ignore_slots: [{ name: "cdc" }],
    postgresql: {
      use_slots: true,
      parameters: { wal_level: "logical", shared_buffers: "32MB", work_mem: "7MB" },
      pg_hba: [
        "local all all peer map=admins",
        "host replication replicator all scram-sha-256",
        "host all all all scram-sha-256",
      ],
      pg_ident: ["admins postgres postgres"],
    },
  };
  const config = {
    scope: "shop",
    name,
    restapi: { listen: "0.0.0.0:8008", connect_address: `${address}:8008`, certfile, keyfile, cafile: certfile },
    etcd3: { host: `${etcd.address}:2379` },
    bootstrap: { initdb: ["data-checksums", "no-sync"], dcs },
    postgresql: {
      listen: "0.0.0.0:5432",
      connect_address: `${address}:5432`,
      data_dir: pgdata,
      bin_dir: bindir,
      pgpass: "/var/lib/postgresql/.pgpass_patroni",
      basebackup: { checkpoint: "fast" },
      authentication: { superuser: { username: "postgres" }, replication: { username: "replicator", password: "r" } },
      parameters: own.parameters ?? {},
    },
    tags: own.tags,
  };
  writeFileSync(`${directory}/${name}.yml`, JSON.stringify(config));
  await machine.run(
    `ln -s ${bindir}/pg_* ${bindir}/psql /run/bin; install -m 644 ${directory}/${name}.yml ${patroniFile}`,
  );
}

export function haproxyConfig(directory: string, machines: readonly Machine[]): string {
  const checks = { primary: "/primary", north: "/replica?tag_zone=north", sync: "/sync" };
  const sections = (["primary", "north", "sync"] as const).flatMap((name) => [
    `listen ${name}`,
    `  bind 127.0.0.1:${ports[name]}`,
    `  option httpchk OPTIONS ${checks[name]}`,
    `  default-server inter 1s fall 5 rise 1 check port 8008 check-ssl ca-file ${directory}/api.crt`,
    ...machines.map((machine) => `  server ${machine.name} ${machine.address}:5432`),
  ]);
  const timeouts = ["connect 4s", "check 5s", "client 10m", "server 10m"].map((timeout) => `  timeout ${timeout}`);
  return ["defaults", "  mode tcp", ...timeouts, ...sections].join("\n");
}

const login = (port: number) => ({ host: "127.0.0.1", port, user: "postgres", password, database: "postgres" });

export async function waitForSelection(port: number, { address }: Machine): Promise<void> {
  const selected = () => withClient(login(port), (client) => client.query("SELECT host(inet_server_addr()) AS host"));
  await waitFor(
    `port ${port} to lead to ${address}`,
    async () => (await selected()).rows[0].host === address,
    timeoutMs,
    250,
  );
}

/** Inserts rows through HAProxy, and reads the changes from the slot. */
export class Application {
  readonly acknowledged: number[] = [];
  /** How often a session that had committed was ended. */
  interruptions = 0;
  /** Each wait of over a second between two acknowledgements. */
  readonly longWaitsMs: number[] = [];
  readonly #changesFile: string;
  readonly #consumer: ChildProcess;
  readonly #writing: Promise<void>;
  #isStopping = false;

  constructor(directory: string) {
    this.#changesFile = `${directory}/changes`;
    const options = [
      "-h",
      "127.0.0.1",
      "-p",
      String(ports.primary),
      "-U",
      "postgres",
      "-d",
      "postgres",
      "-s",
      "1",
      "-F",
      "1",
    ];
    writeFileSync(this.#changesFile, "");
    this.#consumer = spawn(`${bindir}/pg_recvlogical`, [...options, "-S", "cdc", "--start", "-f", this.#changesFile], {
      env: { PGPASSWORD: password },
      stdio: "ignore",
    });
    this.#writing = this.#write();
  }

  async #write(): Promise<void> {
    let id = 0;
    let lastMs = performance.now();
    while (!this.#isStopping) {
      const before = this.acknowledged.length;
      await withClient(login(ports.primary), async (client) => {
        while (!this.#isStopping) {
          await client.query("INSERT INTO orders VALUES ($1)", [++id]);
          this.acknowledged.push(id);
          if (performance.now() - lastMs > 1000) this.longWaitsMs.push(Math.round(performance.now() - lastMs));
          lastMs = performance.now();
          await delay(50);
        }
      }).catch(() => {
        if (this.acknowledged.length > before) this.interruptions++;
        return delay(100);
      });
    }
  }

  async waitForCommits(): Promise<void> {
    const goal = this.acknowledged.length + 3;
    await waitFor("the application to commit", () => this.acknowledged.length >= goal, timeoutMs);
  }

  /** Checks that every row that has been acknowledged so far reaches each machine and the consumer. */
  async checkRows(machines: readonly Machine[]): Promise<void> {
    await this.waitForCommits();
    const ids = [...this.acknowledged];
    for (const machine of machines)
      await machine.waitForRows(`SELECT count(*) FROM orders WHERE id = ANY ('{${ids}}')`, String(ids.length));
    const received = () =>
      readFileSync(this.#changesFile, "utf8")
        .match(/(?<=INSERT: id\[integer\]:)\d+/g)
        ?.map(Number) ?? [];
    await waitFor("the consumer to catch up", () => received().includes(ids.at(-1) ?? 0), timeoutMs, 250);
    const seen = new Set(received());
    assert.deepEqual(
      ids.filter((id) => !seen.has(id)),
      [],
      "the consumer missed rows",
    );
  }

  stop(): Promise<void> {
    this.#isStopping = true;
    this.#consumer.kill("SIGKILL");
    return this.#writing;
  }
}
