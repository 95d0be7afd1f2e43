// Disposable Debian machines in systemd-nspawn containers.
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { appendFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { waitFor } from "../../harness/wait.js";

export const cache = join(process.env.PG_REPLICA_TEST_CACHE || "/var/cache/pg_replica-tests", "containers");

export const timeoutMs = 180_000;
/** Each attempt starts several processes. */
export const pollMs = 500;

/** Read-only directories that form a root file system, the topmost first. */
export type Image = readonly string[];

/** Paths on this machine, by their path in the container. */
export type Mounts = Readonly<Record<string, string>>;

const environment = [
  "PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin",
  "HOME=/root",
  "LANG=C.UTF-8",
  "DEBIAN_FRONTEND=noninteractive",
];

export const shell = (script: string) => ["bash", "-euo", "pipefail", "-c", script];

/** Returns the trimmed standard output. Everything is also appended to commands.log in the cache. */
export async function execute([program = "", ...args]: readonly string[]): Promise<string> {
  const log = (text: string) => appendFileSync(join(cache, "commands.log"), text);
  mkdirSync(cache, { recursive: true });
  log(`\n${new Date().toISOString()} $ ${args.at(-1)}\n`);
  const child = spawn(program, args, { stdio: ["ignore", "pipe", "pipe"] });
  const output = { stdout: "", stderr: "" };
  for (const name of ["stdout", "stderr"] as const) {
    child[name].setEncoding("utf8").on("data", (text: string) => {
      output[name] += text;
      log(text);
    });
  }
  const [status] = await once(child, "close");
  if (status === 0) return output.stdout.trim();
  throw new Error(`status ${status} from: ${args.at(-1)}\n${output.stderr.slice(-3000)}${output.stdout.slice(-2000)}`);
}

export class Machine {
  readonly #disk = mkdtempSync(join(cache, "machine-"));
  /** The files that differ from the image. */
  readonly files = join(this.#disk, "files");
  readonly #image: Image;
  readonly #binds: readonly string[];
  #booted: ChildProcess | null = null;

  constructor(image: Image, readOnly: Mounts = {}, writable: Mounts = {}) {
    const options = (option: string, mounts: Mounts) =>
      Object.entries(mounts).map(([inside, outside]) => `${option}=${outside}:${inside}`);
    this.#image = image;
    this.#binds = [...options("--bind-ro", readOnly), ...options("--bind", writable)];
  }

  get isBooted(): boolean {
    return this.#booted !== null;
  }

  /** This machine as an image for others. It must not be used again while they exist. */
  snapshot(): Image {
    return [this.files, ...this.#image];
  }

  /** Gives a new machine a file system of its own, which can fill up and be saved. `files` and `snapshot` do not see it. */
  async formatDisk(): Promise<void> {
    await execute(["mkfs.ext4", "-q", "-O", "^has_journal", join(this.#disk, "image"), "2G"]);
  }

  /** Takes a snapshot of that file system, with its inode numbers. The machine must be powered off. */
  async saveDisk(): Promise<void> {
    await this.#copyImage(join(this.#disk, "image"), join(this.#disk, "saved"));
  }

  /** Replaces the file system with the last snapshot of `source`. The machine must be powered off. */
  async restoreDisk(source: Machine = this): Promise<void> {
    await this.#copyImage(join(source.#disk, "saved"), join(this.#disk, "image"));
  }

  async #copyImage(from: string, to: string): Promise<void> {
    const isUnmounted = async () => (await execute(["losetup", "--associated", join(this.#disk, "image")])) === "";
    await waitFor("the machine's disk to be unmounted", isUnmounted, timeoutMs, pollMs);
    await execute(["cp", "--sparse=always", from, to]);
  }

  /** Runs a script as root. Until the machine is booted, no services start, and the network is that of `holder` or the host. */
  async run(script: string, holder?: ChildProcess): Promise<string> {
    if (this.#booted !== null) {
      return execute([
        "nsenter",
        "--all",
        `--target=${this.#initPid()}`,
        "env",
        "-i",
        ...environment,
        ...shell(script),
      ]);
    }
    const certificates = process.env.NODE_EXTRA_CA_CERTS;
    return execute([
      ...this.#container("localhost"),
      ...(holder ? [`--network-namespace-path=/proc/${holder.pid}/ns/net`] : []),
      ...(certificates ? [`--bind-ro=${certificates}:/run/ca.pem`, "--setenv=NODE_EXTRA_CA_CERTS=/run/ca.pem"] : []),
      ...environment.map((variable) => `--setenv=${variable}`),
      ...["--resolv-conf=replace-host", "--as-pid2", "--pipe", ...shell(script)],
    ]);
  }

  /** Starts systemd in the network namespace of the process `holder`. Without `machineId`, systemd makes a new one. */
  async boot(hostname: string, holder: ChildProcess, machineId = ""): Promise<void> {
    await this.run(`echo ${hostname} > /etc/hostname; : > /etc/resolv.conf; printf '${machineId}' > /etc/machine-id
      printf '127.0.0.1 localhost\\n127.0.1.1 ${hostname}\\n' > /etc/hosts`);
    rmSync(join(this.#disk, "pid"));
    const [program = "", ...args] = this.#container(hostname);
    const options = [`--network-namespace-path=/proc/${holder.pid}/ns/net`, "--resolv-conf=off", "--console=passive"];
    // As on a real machine, root can change the addresses of its own network.
    options.push("--capability=CAP_NET_ADMIN");
    this.#booted = spawn(program, [...args, ...options, "--boot"], { stdio: ["ignore", "ignore", "inherit"] });
    const isUp = async () => (await this.run("systemctl is-active basic.target")) === "active";
    await waitFor(`${hostname} to boot`, isUp, timeoutMs, pollMs);
  }

  /** Lets systemd stop every unit in its turn. */
  async shutDown(): Promise<void> {
    const exited = once(this.#booted ?? assert.fail("the machine is not booted"), "exit");
    // This is SIGRTMIN+4, with which systemd powers off.
    process.kill(this.#initPid(), 38);
    await exited;
    this.#booted = null;
  }

  /** Kills every process at once. */
  async powerOff(): Promise<void> {
    const booted = this.#booted;
    this.#booted = null;
    if (booted === null || booted.exitCode !== null) return;
    process.kill(this.#initPid(), "SIGKILL");
    await once(booted, "exit");
  }

  async destroy(): Promise<void> {
    await this.powerOff();
    await execute(["rm", "-rf", "--one-file-system", this.#disk]);
  }

  /** Rewrites a URL of the running machine for a client that runs outside it, and so has another path to its CA file. */
  fromOutside(url: string): string {
    return url.replace("sslrootcert=", (name) => `${name}/proc/${this.#initPid()}/root`);
  }

  #container(hostname: string): string[] {
    const script = "test/drills/packages/container.sh";
    return [script, this.#disk, this.#image.join(":"), `--machine=${hostname}`, ...this.#binds];
  }

  #initPid(): number {
    const nspawn = Number(readFileSync(join(this.#disk, "pid"), "utf8"));
    const pid = Number(readFileSync(`/proc/${nspawn}/task/${nspawn}/children`, "utf8"));
    assert.equal(readFileSync(`/proc/${pid}/comm`, "utf8"), "systemd\n");
    return pid;
  }
}
