// Runs an image in systemd-nspawn as an engine would: a new root file system and address at each start, a volume, and a host name.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { closeSync, mkdirSync, mkdtempSync, openSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { temporaryDirectory } from "../../harness/installation.js";
import { trackLog } from "../../harness/logs.js";
import { Hopeless, waitFor } from "../../harness/wait.js";
import { ip } from "../../lab/namespaces.js";
import { connectHost, createBridge } from "../packages/bridge.js";
import { cache, execute, pollMs, shell, timeoutMs } from "../packages/machine.js";
import type { ContainerImage } from "./image.js";

/** The containers of one cluster. A name resolves only while its container runs. */
export class Project {
  readonly directory = temporaryDirectory();
  readonly hostsFile = join(this.directory, "hosts");
  readonly bridge = createBridge();
  readonly #addresses = new Map<string, number>();
  readonly #containers: Container[] = [];
  #lastAddress = 0;

  add(name: string, options: Options): Container {
    const container = new Container(this, name, options);
    this.#containers.push(container);
    return container;
  }

  /** Returns the last part of the address, by default one that has not been used. */
  attach(name: string, address = ++this.#lastAddress): number {
    this.#addresses.set(name, address);
    this.#writeHosts();
    return address;
  }

  detach(name: string): void {
    this.#addresses.delete(name);
    this.#writeHosts();
  }

  /** Writes in place and without truncating, because the running containers have the file mounted. */
  #writeHosts(): void {
    const lines = [...this.#addresses].map(([name, address]) => `10.77.0.${address} ${name}\n`);
    writeFileSync(this.hostsFile, "", { flag: "a" });
    writeFileSync(this.hostsFile, `127.0.0.1 localhost\n${lines.join("")}`.padEnd(512, "\n"), { flag: "r+" });
  }

  async destroy(): Promise<void> {
    for (const container of this.#containers) await container.destroy();
    rmSync(this.directory, { recursive: true, force: true });
  }
}

export interface Options {
  image: ContainerImage;
  environment: Record<string, string>;
  command?: readonly string[];
  /** Host paths to mount read-only, by their path in the container. */
  mounts?: Record<string, string>;
  /** A user ID that the image does not know. */
  uid?: number;
}

export class Container {
  readonly volume: string;
  address = 0;
  readonly #logFile: string;
  readonly #saveLog: () => void;
  #running: { readonly pid: number; readonly ended: Promise<number> } | null = null;
  #hasExited = false;

  constructor(
    private readonly project: Project,
    readonly name: string,
    readonly options: Options,
  ) {
    this.volume = join(project.directory, name);
    this.#logFile = `${this.volume}.log`;
    this.#saveLog = trackLog(this.#logFile);
    this.loseVolume();
  }

  loseVolume(): void {
    assert.equal(this.#running, null);
    rmSync(this.volume, { recursive: true, force: true });
    mkdirSync(this.volume);
  }

  /** The output since the last start. */
  log(): string {
    return readFileSync(this.#logFile, "utf8").split(startMark).at(-1) ?? "";
  }

  async start(address?: number): Promise<void> {
    const { project, name } = this;
    const { image, command = image.command, mounts = {}, uid } = this.options;
    this.address = project.attach(name, address);
    const network = await connectHost(await project.bridge, this.address);
    const disk = mkdtempSync(join(cache, "container-"));
    const owner = uid ?? image.user;
    // An engine does this much before it starts the entry point.
    const prologue = `install -d -o postgres -g postgres -m 3777 /run/postgresql
      ${owner === undefined ? "" : `chown ${owner} /var/lib/postgresql/data`}
      exec "$@"`;
    const binds = Object.entries({ ...mounts, "/etc/hosts": project.hostsFile });
    const log = openSync(this.#logFile, "a");
    writeFileSync(log, startMark);
    const child = spawn(
      "test/drills/packages/container.sh",
      [
        ...[disk, image.layers.join(":"), `--machine=${name}`, `--network-namespace-path=/proc/${network.pid}/ns/net`],
        ...["--resolv-conf=off", "--pipe", `--bind=${this.volume}:/var/lib/postgresql/data`],
        ...binds.map(([inside, outside]) => `--bind-ro=${outside}:${inside}`),
        ...["sh", "-ec", prologue, "sh", ...this.#asUser(), ...image.entrypoint, ...command],
      ],
      { stdio: ["ignore", log, log] },
    );
    closeSync(log);
    this.#hasExited = false;
    const ended = this.#cleanUpAfter(child, network, disk);
    this.#running = { ended, pid: await waitFor(`${name} to start`, () => firstProcess(disk), timeoutMs, 10) };
  }

  async #cleanUpAfter(child: ChildProcess, network: ChildProcess, disk: string): Promise<number> {
    const [status] = await once(child, "exit");
    this.#hasExited = true;
    this.project.detach(this.name);
    await ip(network, ["link delete eth0"]);
    network.stdin?.end();
    await execute(["rm", "-rf", "--one-file-system", disk]);
    return status;
  }

  #asUser(): string[] {
    const { image, environment, uid } = this.options;
    const variables = Object.entries({ HOME: "/", ...image.environment, ...environment });
    const user = uid === undefined ? image.user : String(uid);
    const group = uid === undefined ? user : "0";
    return [
      ...["env", "-i", ...variables.map(([name, value]) => `${name}=${value}`)],
      ...(user === undefined ? [] : ["setpriv", `--reuid=${user}`, `--regid=${group}`, "--clear-groups"]),
    ];
  }

  /** Waits for the container to end, and returns its exit status. */
  async exit(): Promise<number> {
    const { ended } = this.#running ?? assert.fail(`${this.name} is not running`);
    await waitFor(`${this.name} to exit`, () => this.#hasExited, timeoutMs);
    this.#running = null;
    return ended;
  }

  stop(signal = this.options.image.stopSignal): Promise<number> {
    if (this.#running !== null && !this.#hasExited) process.kill(this.#running.pid, signal);
    return this.exit();
  }

  /** Like "docker exec". */
  async exec(script: string): Promise<string> {
    if (this.#running === null || this.#hasExited) throw new Hopeless(`${this.name} is not running`);
    return execute(["nsenter", "--all", `--target=${this.#running.pid}`, ...this.#asUser(), ...shell(script)]);
  }

  waitForLog(pattern: RegExp): Promise<unknown> {
    return waitFor(`${this.name} to log ${pattern}`, () => pattern.test(this.log()), timeoutMs);
  }

  /** Repeats a script until it succeeds and its output matches. */
  waitForOutput(script: string, expected: RegExp): Promise<unknown> {
    const matches = () => this.exec(script).then((output) => expected.test(output) || output);
    return waitFor(`"${script}" on ${this.name} to print ${expected}`, matches, timeoutMs, pollMs);
  }

  async destroy(): Promise<void> {
    if (this.#running !== null) await this.stop("SIGKILL");
    this.#saveLog();
  }
}

const startMark = "--- the container starts ---\n";

/** Returns the host's ID of the container's process 1, once the prologue has been replaced by the entry point. */
function firstProcess(disk: string): number | undefined {
  const nspawn = Number(readFileSync(join(disk, "pid"), "utf8"));
  const pid = Number(readFileSync(`/proc/${nspawn}/task/${nspawn}/children`, "utf8"));
  return readFileSync(`/proc/${pid}/comm`, "utf8") === "tini\n" ? pid : undefined;
}
