// The image's conventions, on one cluster.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { chmodSync, readFileSync } from "node:fs";
import { after, before, it } from "node:test";
import { createMarks, joinSecret, psql, sql, waitForHealthy, writeFiles, writeMark } from "../../containers/cluster.js";
import { type Container, longLease, Project, restricted } from "../../containers/container.js";
import type { Engine } from "../../containers/engine.js";
import { imageName } from "../../containers/image.js";
import { readSidecarExample } from "../../containers/sidecar.js";
import { bindir } from "../../harness/installation.js";

const password = `it's "$secret"`;
const ran = (name: string) => `INSERT INTO scripts VALUES ('${name}');`;
const packed = (program: string, text: string) => execFileSync(program, ["-c"], { input: text });

/** Declares the tests. Call it inside `describe`. */
export function testFirstStart(engine: () => Engine): void {
  let project: Project;
  let a: Container, b: Container, c: Container;
  const writeScripts = (files: Record<string, string | Buffer>) => writeFiles(project, "scripts", files);

  before(() => {
    project = new Project(engine());
    const scripts = writeScripts({
      "1.sql": `${createMarks} CREATE TABLE scripts (name text); ALTER SYSTEM SET work_mem = '5MB'; ${ran("sql")}`,
      "2.sql.gz": packed("gzip", ran("gz")),
      "3.sh": `docker_process_sql -c "${ran("sourced")}"`,
      "4.sh*": "#!/bin/sh\nexit 3",
      "5.txt": "not a script",
    });
    const secrets = writeFiles(project, "secrets", { password: `${password}\n`, join: `${joinSecret}\n` }, 0o400);
    const common = {
      PG_REPLICA_PEERS: "a,b,c",
      POSTGRES_USER: "shop owner",
      POSTGRES_DB: 'the "shop"',
      POSTGRES_INITDB_ARGS: "--wal-segsize=1 --lc-time 'C'",
    };
    const files = { POSTGRES_PASSWORD_FILE: "/secrets/password", PG_REPLICA_JOIN_SECRET_FILE: "/secrets/join" };
    const options = {
      environment: { ...common, ...files },
      mounts: { "/docker-entrypoint-initdb.d": scripts, "/secrets": secrets },
      command: ["-c", "max_connections=42", "--wal-level=logical", ...longLease],
    };
    const variables = { ...common, POSTGRES_PASSWORD: password, PG_REPLICA_JOIN_SECRET: joinSecret };
    a = project.add("a", { ...options, environment: variables, flags: restricted });
    b = project.add("b", options);
    c = project.add("c", options);
  });
  after(() => project?.destroy());

  it("the first node waits for the others, and a failed init script leaves no cluster", async () => {
    await c.start();
    await a.start();
    await a.waitForLog(/waiting for the other nodes.*\n {2}b: /);
    await b.start();
    assert.equal(await a.exit(), 1);
    assert.match(a.log(), /running \S+4\.sh.*error: an init script/s);
    // Podman exits with 1 if the check has failed, and with 125 if it could not run the check.
    await assert.rejects(b.checkHealth(), { message: /^status 1 from: / });
  });

  it("the next start creates the cluster, with the effect of each init script once", async () => {
    writeScripts({ "4.sh*": `#!/bin/sh\npsql -U "$POSTGRES_USER" -d "$POSTGRES_DB" -c "${ran("executed")}"` });
    await a.start();
    assert.equal(await waitForHealthy([a, b, c]), a);
    assert.equal(await sql(c, "TABLE scripts"), "sql\ngz\nsourced\nexecuted");
    assert.doesNotMatch(b.log() + c.log(), /initdb\.d/);
    assert.doesNotMatch(a.log() + b.log() + c.log(), /^ {2}\w: nothing is listening/m);
    for (const node of [a, b]) await node.waitForOutput("pg_replica doctor --strict", /All checks passed/);
  });

  it("the variables and server arguments apply to every node", async () => {
    const names = ["max_connections", "wal_level", "wal_segment_size", "work_mem", "lc_time", "data_checksums"];
    for (const node of [a, c]) {
      assert.equal(await sql(node, names.map((name) => `SHOW ${name};`).join("")), "42\nlogical\n1MB\n5MB\nC\non");
      assert.match(
        await sql(node, "SELECT sourcefile FROM pg_settings WHERE name = 'shared_buffers'"),
        /memory\.conf$/,
      );
    }
    assert.equal(await sql(c, "SELECT DISTINCT datcollate FROM pg_database"), "en_US.utf8");
    const uri = `"$(pg_replica uri -U "$POSTGRES_USER" -d "$POSTGRES_DB" 2>/dev/null)"`;
    const login = (secret: string) => c.exec(`PGPASSWORD=${secret} psql -wXAt ${uri} -c 'SHOW pg_replica.node_id'`);
    assert.equal(await login('"$(cat /secrets/password)"'), "a");
    await assert.rejects(login("wrong"), /password authentication failed/);
    assert.doesNotMatch(await a.exec(`cat /proc/$(head -n 1 "$PGDATA/postmaster.pid")/environ`), /secret/i);
  });

  it("the chart gives a role the password in its Secret only when that changes", async () => {
    const script = readFileSync("packaging/helm/scripts/password.sql", "utf8");
    const variables = "\\set role app\n\\set file /tmp/secret\n\\set has_new_secrets false\n";
    const apply = (secret: string) => a.exec(`printf %s ${secret} >/tmp/secret; ${psql(variables + script)}`);
    const login = (secret: string) => a.exec(`PGPASSWORD=${secret} psql -wX -h a -U app -d postgres -c SELECT`);
    await sql(a, "CREATE ROLE app LOGIN PASSWORD 'manual'");
    assert.equal((await apply("first")) + (await apply("first")), "");
    assert.match(await apply('""'), /keeps its password/);
    await login("manual");
    await apply('"$POSTGRES_PASSWORD"');
    await login('"$POSTGRES_PASSWORD"');
  });

  it("the sidecar of the Kubernetes page needs only a proxy token, and the server sees the pod's address", async (t) => {
    const { proxy, application } = readSidecarExample(imageName);
    assert.equal(proxy.restartPolicy, "Always");
    const secrets = [proxy, application].flatMap(({ env }) =>
      env.flatMap(({ valueFrom }) => valueFrom?.secretKeyRef.name ?? []),
    );
    assert.deepEqual(secrets, ["db-proxy", "db-pg-replica-app"]);
    await sql(a, "CREATE DATABASE app OWNER app");
    const token = await a.exec("pg_replica proxy token 2>/dev/null");
    // One container stands in for both, so it mounts their shared volume at both paths.
    const shared = writeFiles(project, "ca", {});
    chmodSync(shared, 0o777);
    const volumes = [...proxy.volumeMounts, ...application.volumeMounts]
      .filter(({ name }) => name === "ca")
      .map(({ mountPath }) => `--volume=${shared}:${mountPath}`);
    const pod = project.add("pod", {
      command: proxy.args,
      environment: Object.fromEntries(proxy.env.map(({ name }) => [name, token])),
      flags: [
        `--user=${proxy.securityContext.runAsUser}`,
        "--cap-drop=all",
        "--security-opt=no-new-privileges",
        ...volumes,
      ],
    });
    t.after(() => pod.stop("SIGKILL"));
    await pod.start();
    await pod.waitForOutput(proxy.startupProbe.exec.command.join(" "), /^$/);
    const url = application.env.find(({ name }) => name === "DATABASE_URL")?.value ?? "";
    for (const uri of [url, url.replace(":5000", ":6432")]) {
      const query = `PGPASSWORD=$(cat <<'END'\n${password}\nEND\n) psql -wXAt '${uri}' -c 'SELECT inet_client_addr()'`;
      assert.equal(await pod.exec(query), `${project.subnet}.${pod.address}`);
    }
    assert.equal(await pod.stop(), 0);
  });

  it("a sidecar takes the ports of proxy setup, and leaves the usual ones to the application", async (t) => {
    const pod = project.add("flask", {
      command: ["proxy", "--primary-port=15000", "--read-port=15001", "--pooled-port=16432"],
      environment: { PG_REPLICA_PROXY_TOKEN: await a.exec("pg_replica proxy token 2>/dev/null") },
    });
    t.after(() => pod.stop("SIGKILL"));
    await pod.start();
    await pod.waitForOutput("pg_replica-health", /^$/);
    for (const port of [5000, 5001, 6432]) {
      const login = `PGPASSWORD=$(cat <<'END'\n${password}\nEND\n) psql -wXAt -h 127.0.0.1 -U app`;
      assert.equal(await pod.exec(`${login} -p 1${port} -c 'SELECT user'`), "app");
      assert.match(await pod.exec(`${login} -p ${port} 2>&1 || true`), /Connection refused/);
    }
  });

  it("a pooler starts with a join secret that has changed in the files of running nodes", async (t) => {
    const writeSecret = (join: string) => chmodSync(`${writeFiles(project, "secrets", { join })}/join`, 0o444);
    const changed = "another secret from a secret store";
    writeSecret(changed);
    t.after(() => writeSecret(joinSecret));
    const environment = { PG_REPLICA_PEERS: "a,b,c", PG_REPLICA_JOIN_SECRET: changed };
    const pooler = project.add("pooler", { command: ["pooler", "--user=app"], environment });
    t.after(() => pooler.stop("SIGKILL"));
    await pooler.start();
    await pooler.waitForOutput("pg_replica-health", /^$/);
  });

  it("the nodes use TLS and certificates", async () => {
    const senders = "SELECT client_dn FROM pg_stat_replication JOIN pg_stat_ssl USING (pid) ORDER BY 1";
    assert.equal(await sql(a, senders), "/CN=b\n/CN=c");
    assert.match(await b.exec("openssl s_client -connect a:7400 </dev/null 2>&1 || true"), /subject=CN ?= ?a$/m);
  });

  it("a stop is clean, another node takes over, and the node returns with a new address", async () => {
    await writeMark([a, b, c], 1);
    assert.equal(await a.stop(), 0);
    assert.match(execFileSync(`${bindir}/pg_controldata`, [`${a.volume}/node`]).toString(), /state: +shut down\n/);
    await writeMark([b, c], 2);
    // Kubernetes does this for a pod's fsGroup.
    execFileSync("chmod", ["-R", "g+rwX", a.volume]);
    a.options.environment = { ...a.options.environment, POSTGRES_PASSWORD: "another" };
    await a.start();
    await writeMark([a, b, c], 3);
    assert.match(a.log(), /^warning: POSTGRES_PASSWORD has changed.*ALTER ROLE/m);
    assert.doesNotMatch(a.log(), /initdb\.d|cloning/);
  });

  it("the first node joins the cluster after losing its volume", async () => {
    await a.stop("SIGKILL");
    a.loseVolume();
    await a.start();
    await waitForHealthy([a, b, c]);
    await writeMark([a, b, c], 4);
    assert.doesNotMatch(a.log(), /initdb\.d/);
  });

  /** The files that Kubernetes gives a pod. */
  const serviceAccount = (cluster: string) => ({
    "/var/run/secrets/kubernetes.io/serviceaccount": writeFiles(project, cluster, { "ca.crt": cluster }),
  });
  let x: Container, y: Container;
  const readCa = "cat /var/lib/pg_replica/ca.crt";

  it("copied volumes wait under other host names, and become a cluster of their own when they are told", async () => {
    const environment = { ...b.options.environment, PG_REPLICA_PEERS: "x,y" };
    const mounts = { ...b.options.mounts, ...serviceAccount("production") };
    const copy = async (original: Container, name: string) => {
      const container = project.add(name, { ...b.options, environment, mounts });
      await original.stop("SIGKILL");
      execFileSync("cp", ["-a", `${original.volume}/.`, container.volume]);
      await container.start();
      await container.waitForLog(/belongs to node "[bc]".*contacts nobody/);
      await container.stop("SIGKILL");
      container.options.environment = { ...environment, PG_REPLICA_COPIED_TO: "x,y" };
      await container.start();
      return container;
    };
    [x, y] = await Promise.all([copy(b, "x"), copy(c, "y")]);
    await writeMark([x, y], 5);
    assert.equal(await sql(a, "SELECT count(*) FROM marks"), "4");
    assert.notEqual(await y.exec(readCa), await a.exec(readCa));
  });

  it("volumes wait under the same names in another Kubernetes cluster, and become a cluster of their own once", async () => {
    const authority = await y.exec(readCa);
    const restart = async (change: (container: Container) => void) => {
      await Promise.all([x, y].map((container) => container.stop("SIGKILL")));
      for (const container of [x, y]) change(container);
      await Promise.all([x, y].map((container) => container.start()));
    };
    const mounts = { ...x.options.mounts, ...serviceAccount("rehearsal") };
    await restart(({ options }) => Object.assign(options, { mounts }));
    for (const container of [x, y]) await container.waitForLog(/another Kubernetes cluster; it contacts nobody/);
    const environment = { ...x.options.environment, PG_REPLICA_COPIED_TO: /copiedTo=([\w-]+)/.exec(x.log())?.[1] };
    await restart(({ options }) => Object.assign(options, { environment }));
    await writeMark([x, y], 6);
    const own = await y.exec(readCa);
    assert.notEqual(own, authority);
    await restart(() => undefined);
    await writeMark([x, y], 7);
    assert.equal(await x.exec(readCa), own);
  });
}
