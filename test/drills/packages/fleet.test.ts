// Application hosts boot from one image and shut down again under systemd, while the cluster changes.

import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { existsSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { join, resolve } from "node:path";
import { after, afterEach, before, describe, it } from "node:test";
import { trackLog } from "../../harness/logs.js";
import { waitFor } from "../../harness/wait.js";
import { tokenIn } from "../../lab/machines.js";
import { ip } from "../../lab/namespaces.js";
import { connectHost, createBridge } from "./bridge.js";
import { applicationImage, databaseImage } from "./images.js";
import {
  localPackage,
  localProxyPackage,
  localRelease,
  releasedProxyPackage,
  withLocalPackage,
} from "./local-package.js";
import { type Image, Machine, pollMs, timeoutMs } from "./machine.js";
import { mainPid, sql, waitForOutput, whenAllowed } from "./node.js";

const previousRelease = "33a57233ce642fed96b569933f0423d126ee8085";
const ordering = /^After=.*/m.exec(readFileSync("docs/setup/clients.md", "utf8"))?.[0] ?? assert.fail("no After= line");
const controller = "pg_replica-pgbouncer-6432-follow";

const installUnit = (name: string, unit: string, service: string) =>
  `printf '%s\\n' '[Unit]' ${unit} '[Service]' ${service} '[Install]' WantedBy=multi-user.target \\
    >/etc/systemd/system/${name}.service; systemctl enable ${name}`;
const installApplication = installUnit("app", ordering, "ExecStart=/drill/application.sh KillMode=mixed");

describe("a fleet of application hosts", withLocalPackage, () => {
  const machines = new Map<string, Machine>();
  const networks = new Map<string, ChildProcess>();
  const templates: Machine[] = [];
  const on = (name: string) => machines.get(name) ?? assert.fail(`no machine ${name}`);
  let bridge: ChildProcess;
  let mounts: Record<string, string>;
  let [requests, token] = ["", ""];
  let nodeImage: Image, hostImage: Image, installedImage: Image, fleetImage: Image;

  async function derive(image: Image, script: string): Promise<Image> {
    const machine = new Machine(image, mounts);
    templates.unshift(machine);
    await machine.run(script);
    return machine.snapshot();
  }

  async function connect(name: string): Promise<ChildProcess> {
    const network = networks.get(name) ?? (await connectHost(bridge, networks.size + 1));
    networks.set(name, network);
    return network;
  }

  async function boot(name: string, image: Image): Promise<Machine> {
    const machine = machines.get(name) ?? new Machine(image, mounts, { "/requests": requests });
    machines.set(name, machine);
    await machine.boot(name, await connect(name));
    await machine.run("systemctl is-system-running --wait || systemctl --failed");
    return machine;
  }

  async function addNode(name: string, options = ""): Promise<void> {
    const machine = await boot(name, nodeImage);
    const invitation = tokenIn(await on("a").run("pg_replica token create 2>&1"));
    await machine.run(`pg_replica setup --join ${invitation} --yes --no-memory-sizing ${options}`);
  }

  const linesOf = (name: string) =>
    existsSync(join(requests, name)) ? readFileSync(join(requests, name), "utf8").trimEnd().split("\n") : [];

  /** Only a session that is open on the primary address during a switchover may fail, and only a read may reach a standby. */
  function checkRequests(name: string, phase: "boot" | "shutdown"): void {
    const isRight = (line: string) =>
      /^\w+ (5001 t|\d+ f)$/.test(line) || /^run 500[01] (?!t$)(?!.*Connection refused)/.test(line);
    assert.deepEqual(
      linesOf(name).filter((line) => !isRight(line)),
      [],
    );
    assert.equal(linesOf(name).filter((line) => line.startsWith(phase)).length, 3);
  }

  async function waitForRequests(...names: string[]): Promise<void> {
    for (const name of names) {
      const count = linesOf(name).length;
      const isServed = () => {
        const recent = linesOf(name).slice(count);
        return ["5000 f", "5001 t", "6432 f"].every((end) => recent.includes(`run ${end}`)) || recent.join("\n");
      };
      await waitFor(`the application on ${name} to be served`, isServed, timeoutMs, pollMs);
      checkRequests(name, "boot");
    }
  }

  /** Also asserts that no request on these hosts fails meanwhile. */
  async function withoutErrors(names: readonly string[], change: () => Promise<unknown>): Promise<void> {
    const counts = names.map((name) => linesOf(name).length);
    await change();
    await waitForRequests(...names);
    const recent = names.flatMap((name, at) => linesOf(name).slice(counts[at]));
    assert.deepEqual(
      recent.filter((line) => !/^run \d+ [tf]$/.test(line)),
      [],
    );
  }

  async function shutDown(name: string): Promise<void> {
    await on(name).shutDown();
    checkRequests(name, "shutdown");
    rmSync(join(requests, name));
  }

  const waitForDoctor = () => waitForOutput(on("a"), "pg_replica doctor --strict && echo healthy", /^healthy$/m);

  /** Leaves a query running, and returns its node. /run/PORT.ended appears when the session has been closed. */
  async function openSession(name: string, port: number): Promise<string> {
    // Otherwise the query would outlast its host, and hold up the next switchover.
    const options = "-cclient_connection_check_interval=1s";
    const psql = `PGPASSWORD=app psql -wXAtq "host=127.0.0.1 port=${port} user=app dbname=postgres options=${options}"`;
    await on(name).run(`cat >/run/${port}.sh <<'SCRIPT'
      ${psql} -c 'SELECT inet_server_addr()' -c 'SELECT pg_sleep(3600)' >/run/${port}.out; touch /run/${port}.ended\nSCRIPT
      systemd-run --quiet bash /run/${port}.sh`);
    const [, number] = await waitForOutput(on(name), `cat /run/${port}.out`, /^10\.77\.0\.(\d+)$/m);
    return [...networks.keys()][Number(number) - 1] ?? assert.fail();
  }

  before(async () => {
    const release = localRelease ?? assert.fail();
    requests = mkdtempSync(join(tmpdir(), "pgr-"));
    mounts = {
      "/packages": await localPackage(),
      "/proxy": await localProxyPackage(),
      "/previous": await releasedProxyPackage(previousRelease),
      "/drill": resolve("test/drills/packages"),
    };
    const install = "apt-get update && apt-get install -y --no-install-recommends";
    nodeImage = await derive(await databaseImage(release), `${install} /packages/*.deb`);
    hostImage = await derive(await applicationImage(release), `${install} postgresql-client libatomic1`);
    installedImage = await derive(hostImage, "dpkg --install /proxy/*.deb");
    bridge = await createBridge();
    await (await boot("a", nodeImage)).run("pg_replica setup --yes --no-memory-sizing");
    await addNode("b");
    await addNode("witness", "--witness");
    await sql(on("a"), "CREATE ROLE app LOGIN PASSWORD 'app'");
    await whenAllowed(on("a"), "config allow 10.77.0.0/24 --ssl --user app");
    token = await on("a").run("pg_replica proxy token --user app");
  });
  // The harness can show only logs that are files on this machine.
  afterEach(async () => {
    for (const [name, machine] of machines) {
      if (!machine.isBooted) continue;
      const path = join(requests, `${name}.log`);
      writeFileSync(path, await machine.run("journalctl -u 'pg_replica*' -u app -n 200 || true"));
      trackLog(path)();
    }
  });
  after(async () => {
    const image = machines.get("image");
    machines.delete("image");
    for (const machine of [...machines.values(), image, ...templates]) await machine?.destroy();
    rmSync(requests, { recursive: true, force: true });
  });

  it("a host boots from an image in which the proxy was set up, and its application is served at once", async () => {
    const builder = await boot("image", installedImage);
    await builder.run(`echo ${token} | pg_replica proxy setup --token-file -; ${installApplication}`);
    await builder.shutDown();
    fleetImage = builder.snapshot();
    await boot("web1", fleetImage);
    await waitForRequests("web1");
    await waitForDoctor();
    assert.doesNotMatch(await on("web1").run(`journalctl -b -u ${controller}`), /reloaded HAProxy/);
  });

  it("after a switchover, a new host reaches the primary, although its image knows the former one", async () => {
    await whenAllowed(on("a"), "switchover --candidate b");
    await waitForDoctor();
    await boot("web2", fleetImage);
    await waitForRequests("web1", "web2");
    await shutDown("web2");
    await waitForDoctor();
  });

  it("a node joins without an error, and a new host reaches it as the primary, although its image does not know it", async () => {
    await withoutErrors(["web1"], () => addNode("c"));
    await whenAllowed(on("a"), "remove witness --keep-credentials");
    await on("witness").powerOff();
    await on("a").run("pg_replica rotate --dismiss --yes");
    await whenAllowed(on("a"), "switchover --candidate c");
    await boot("web3", fleetImage);
    await waitForRequests("web1", "web3");
    await shutDown("web3");
    await waitForDoctor();
  });

  it("proxy setup works at the first boot while the cluster is unreachable, and the application's requests wait", async () => {
    const setup = `Type=oneshot 'ExecStart=/usr/bin/pg_replica proxy setup --token-file /root/token'`;
    const image = await derive(
      installedImage,
      `echo ${token} >/root/token; ${installUnit("first-boot", "Before=app.service", setup)}; ${installApplication}`,
    );
    const network = await connect("web4");
    await ip(network, ["link set eth0 down"]);
    const host = await boot("web4", image);
    assert.equal(await host.run("systemctl show --property Result --value first-boot"), "success");
    const countSessions = "grep -cE ' 0100007F:(1388|1389|1920) 01 ' /proc/net/tcp";
    await waitForOutput(host, countSessions, /^3$/m);
    await ip(network, ["link set eth0 up"]);
    await waitForRequests("web4");
    await shutDown("web4");
  });

  it("a host of the previous release keeps its sessions in an upgrade, and boots with its old units", async () => {
    const host = await boot("old", hostImage);
    await host.run(`dpkg --install /previous/*.deb; echo ${token} | pg_replica proxy setup --token-file -
      ${installApplication}; systemctl start app`);
    await waitForRequests("old");
    await openSession("old", 5000);
    await withoutErrors(["old"], async () => {
      const pid = await mainPid(host, controller);
      await host.run("dpkg --install /proxy/*.deb");
      const hasRestarted = async () => ![pid, "0"].includes(await mainPid(host, controller));
      await waitFor("the controller to restart", hasRestarted, timeoutMs, pollMs);
      // This makes the new controller reload HAProxy even if both releases write the same configuration.
      await host.run("cp -p /usr/sbin/haproxy{,.new}; mv /usr/sbin/haproxy{.new,}");
      await waitForOutput(host, `journalctl -u ${controller}`, /reloaded HAProxy, because its program/);
    });
    await host.run("test ! -e /run/5000.ended; systemctl disable --now app");
    await shutDown("old");
    await whenAllowed(on("a"), "switchover --candidate a");

    await boot("old", hostImage);
    await waitForOutput(host, `journalctl -b -u ${controller}`, /serving node "a"/);
    await host.run("systemctl enable --now app");
    await waitForRequests("old");
    // This installs the unit that the application is ordered after.
    await withoutErrors(["old"], () => host.run("pg_replica proxy setup"));
    await shutDown("old");
    await waitForDoctor();
  });

  it("sessions outlast an upgrade of the packages, and still end when their standby or their primary is lost", async () => {
    const host = on("web1");
    await waitForRequests("web1");
    const [primary, standby] = [await openSession("web1", 5000), await openSession("web1", 5001)];
    await withoutErrors(["web1"], async () => {
      const pid = await mainPid(host, controller);
      await host.run("dpkg --install /proxy/*.deb; cp -p /usr/sbin/haproxy{,.new}; mv /usr/sbin/haproxy{.new,}");
      await waitForOutput(host, `journalctl -u ${controller}`, /reloaded HAProxy, because its program/);
      const hasRestarted = async () => ![pid, "0"].includes(await mainPid(host, controller));
      await waitFor("the controller to restart", hasRestarted, timeoutMs, pollMs);
    });
    await waitForDoctor();
    await host.run("test ! -e /run/5000.ended -a ! -e /run/5001.ended; systemctl stop app");
    checkRequests("web1", "shutdown");
    rmSync(join(requests, "web1"));

    // Each is cut off without closing a connection. Keepalives would end the sessions only after 45 s.
    for (const [node, port] of [
      [standby, 5001],
      [primary, 5000],
    ] as const) {
      await host.run(`test ! -e /run/${port}.ended`);
      await ip(await connect(node), ["link set eth0 down"]);
      await waitForOutput(host, "ls /run", new RegExp(`${port}.ended`));
      if (port === 5001) await host.run(`journalctl -u ${controller} --grep 'ended the read sessions on node ${node}'`);
      await ip(await connect(node), ["link set eth0 up"]);
      await waitForDoctor();
    }
    await host.run("systemctl start app");
    await waitForRequests("web1");
  });

  it("doctor accepts a fleet that is scaled down to zero, and the image still boots afterwards", async () => {
    await shutDown("web1");
    await waitForOutput(on("a"), "pg_replica list | grep -c web1", /^0$/m);
    await waitForDoctor();
    await boot("web5", fleetImage);
    await waitForRequests("web5");
    await waitForDoctor();
  });

  it("leave removes all units of the proxy", async () => {
    await on("web5").run("systemctl disable --now app; pg_replica leave --yes");
    assert.equal(await on("web5").run("find /etc/systemd/system -name 'pg_replica*'"), "");
    assert.equal(await on("web5").run("systemctl list-units --state=active --no-legend 'pg_replica*'"), "");
  });
});
