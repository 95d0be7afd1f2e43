// The tutorial's cluster under systemd: three nodes with backups, and an application's host with proxies.
import assert from "node:assert/strict";
import type { ChildProcess } from "node:child_process";
import { mkdirSync, mkdtempSync, rmSync } from "node:fs";
import { join } from "node:path";
import { waitFor } from "../../harness/wait.js";
import { connectHost, createBridge } from "../packages/bridge.js";
import { applicationImage, databaseImage } from "../packages/images.js";
import { localPackage, localProxyPackage, localRelease } from "../packages/local-package.js";
import { cache, type Image, Machine, type Mounts, pollMs, timeoutMs } from "../packages/machine.js";
import { sql } from "../packages/node.js";
import { Application } from "./application.js";
import { Host } from "./host.js";

/** What a scenario needs. CI supplies the machines of its installation test. */
export interface Cluster {
  /** A scenario that replaces a machine updates this list. */
  nodes: readonly Host[];
  readonly app: Host;
  readonly application: Application;
  hasBackups: boolean;
}

/** The machines that are powered on, with the application's host last. */
export function runningHosts({ nodes, app }: Cluster): Host[] {
  return [...nodes, app].filter(({ machine }) => machine.isBooted);
}

/** Waits until one of the running nodes is the primary and the application writes. Any node may have that role. */
export async function findRoles(cluster: Cluster): Promise<{ primary: Host; standbys: [Host, ...Host[]] }> {
  const findPrimary = async () => {
    const address = await cluster.application.query("SELECT inet_server_addr()");
    return cluster.nodes.find((node) => node.address === address) ?? address;
  };
  const primary = await waitFor("a primary", findPrimary, timeoutMs, pollMs);
  const [first = assert.fail("no standby"), ...others] = cluster.nodes.filter((node) => node !== primary);
  return { primary, standbys: [first, ...others] };
}

/** Creates machines, and destroys them all at the end. */
export class MachineRoom {
  readonly #machines: Machine[] = [];
  readonly #repository: string;
  readonly #mounts: Mounts;
  readonly #bridge: ChildProcess;
  #nodeImage: Image = [];

  private constructor(mounts: Mounts, bridge: ChildProcess) {
    this.#repository = mkdtempSync(join(cache, "backups-"));
    this.#mounts = mounts;
    this.#bridge = bridge;
  }

  /** Every machine has the packages of the working tree in /packages and /proxy. */
  static async create(): Promise<MachineRoom> {
    const mounts = { "/packages": await localPackage(), "/proxy": await localProxyPackage() };
    mkdirSync(cache, { recursive: true });
    return new MachineRoom(mounts, await createBridge());
  }

  /** A machine that mounts the repository. It is not booted. */
  newMachine(image: Image): Machine {
    const machine = new Machine(image, this.#mounts, { "/mnt/backups": this.#repository });
    this.#machines.push(machine);
    return machine;
  }

  /** Boots a machine at 10.77.0.NUMBER that has the package and pgBackRest, but no node yet. */
  async newDatabaseHost(name: string, number: number): Promise<Host> {
    if (this.#nodeImage.length === 0) {
      const template = this.newMachine(await databaseImage(localRelease ?? assert.fail()));
      await template.run(`apt-get update && apt-get install -y --no-install-recommends /packages/*.deb
        chown postgres: /mnt/backups`);
      this.#nodeImage = template.snapshot();
    }
    const machine = this.newMachine(this.#nodeImage);
    await machine.formatDisk();
    return this.#boot(name, machine, number);
  }

  async newApplicationHost(name: string, number: number): Promise<Host> {
    const machine = this.newMachine(await applicationImage(localRelease ?? assert.fail()));
    await machine.run("apt-get update && apt-get install -y --no-install-recommends /proxy/*.deb");
    return this.#boot(name, machine, number);
  }

  async destroy(): Promise<void> {
    // A machine may be the image of a later one.
    for (const machine of this.#machines.splice(0).reverse()) await machine.destroy();
    rmSync(this.#repository, { recursive: true, force: true });
  }

  async #boot(name: string, machine: Machine, number: number): Promise<Host> {
    const host = new Host(name, machine, await connectHost(this.#bridge, number), `10.77.0.${number}`);
    await host.boot();
    await host.run("systemctl is-system-running --wait || systemctl --failed");
    return host;
  }
}

/** Follows steps 1 to 5 of the tutorial, and starts the application. */
export async function createTutorialCluster(room: MachineRoom): Promise<Cluster> {
  const db1 = await room.newDatabaseHost("db1", 2);
  const others = [await room.newDatabaseHost("db2", 3), await room.newDatabaseHost("db3", 4)];
  const app = await room.newApplicationHost("app", 5);
  const output = await db1.run("pg_replica setup --yes 2>&1");
  const joinCommand = /pg_replica setup --join pgr\S+/.exec(output)?.[0] ?? assert.fail(output);
  for (const node of others) await node.run(`${joinCommand} --yes`);

  await sql(db1.machine, "CREATE USER app PASSWORD 'app'; CREATE DATABASE app OWNER app");
  await db1.run("pg_replica config allow 10.77.0.0/24 --ssl --user app --database app --yes");
  const token = await db1.run("pg_replica proxy token --user app --dbname app");
  const summary = await app.run(`echo ${token} | pg_replica proxy setup --token-file -`);
  // On a busy machine a node may answer late, and the hint then says to repeat the command.
  const setUpBackups = () => db1.run("pg_replica backup setup --repo /mnt/backups --yes").then(() => true);
  await waitFor("backups to be set up", setUpBackups, timeoutMs, pollMs);

  const application = new Application(app);
  await application.connectTo(/postgresql:\S+/.exec(summary)?.[0] ?? assert.fail(summary));
  return { nodes: [db1, ...others], app, application, hasBackups: true };
}
