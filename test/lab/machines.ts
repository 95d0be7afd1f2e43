/**
 * Machines for testing `pg_replica setup`. Each has its own network, processes and host name, and a private /etc, /run,
 * /tmp, /var/lib and /var/log in memory, so that default paths never touch the real machine. They have no systemd.
 */
import assert from "node:assert/strict";
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync } from "node:fs";
import { readFile } from "node:fs/promises";
import { dirname } from "node:path";
import { test } from "node:test";
import { bindir, major } from "../harness/installation.js";
import { trackLog } from "../harness/logs.js";
import { waitFor } from "../harness/wait.js";
import { inLab } from "./in-lab.js";
import { keepNothing } from "./namespaces.js";
import type { Network } from "./network.js";

/** True if Debian's tools can create a cluster of the version under test. */
export const hasDebianTools =
  existsSync(`/usr/lib/postgresql/${major}/bin/initdb`) && existsSync("/usr/bin/pg_createcluster");

/** Runs as process 1. The stand-in for apt-get does what the packages do: it provides the command and, with a server, Debian's own cluster. */
const boot = `
for directory in /run /var/lib /var/log /dev/shm; do mount -t tmpfs -o mode=755 none $directory; done
chmod 1777 /dev/shm
mkdir /run/etc /run/bin
tar -C /etc --exclude=./postgresql --exclude=./pg_replica -cf - . | tar -C /run/etc -xf -
mount --bind /run/etc /etc
# Some builds put their sockets in /tmp. Only the trees that contain the given paths stay visible there.
mkdir -m 1777 /run/tmp
for tree in $(printf '%s\\n' "$@" | grep -o '^/tmp/[^/]*' | sort -u); do mkdir /run$tree; mount --rbind $tree /run$tree; done
mount --rbind /run/tmp /tmp
hostname "$1"
install -d -o postgres -g postgres /var/lib/postgresql /var/log/postgresql /run/postgresql /etc/postgresql
cat > /run/bin/apt-get <<END
#!/bin/sh -e
case "\\$*" in *pg-replica-proxy*) exec ln -s "$2"/pg_replica "$2"/psql /run/bin ;; esac
ln -s "$2"/pg_* "$2"/postgres "$2"/psql "$2"/createuser "$2"/createdb /run/bin
${hasDebianTools ? `pg_createcluster ${major} main --start > /dev/null` : ""}
END
chmod 755 /run/bin/apt-get
echo ready
cat
exit`;

const environment = {
  PATH: `/run/bin:${dirname(process.execPath)}:/usr/sbin:/usr/bin:/sbin:/bin`,
  LANG: "C.UTF-8",
  NO_COLOR: "1",
};

/** Like `inLab`. Switching between root and postgres needs real root. */
export function withMachines(what: string, declare: () => void): void {
  if (process.getuid?.() === 0) inLab(what, declare);
  else test(what, { skip: "NOT TESTED: this test must run as root" });
}

export function tokenIn(output: string): string {
  return /pgr1\.[\w-]+/.exec(output)?.[0] ?? assert.fail(`no token in:\n${output}`);
}

/** What to type when the output ends with a prompt. */
type Answers = ReadonlyArray<readonly [prompt: RegExp, answer: string]>;

const timeoutMs = 120_000;
/** Each attempt starts several processes. */
const pollMs = 500;

export class Machine {
  readonly #logFile: string;
  readonly #saveLog: () => void;

  private constructor(
    readonly name: string,
    readonly address: string,
    private readonly holder: ChildProcess,
  ) {
    this.#logFile = `/proc/${holder.pid}/root/var/log/pg_replica.log`;
    this.#saveLog = trackLog(this.#logFile);
  }

  /** @param shared a directory that the machine shares with the test */
  static async boot(network: Network, name: string, shared = ""): Promise<Machine> {
    const host = network.host(name);
    const unshare = ["unshare", "--mount", "--uts", "--ipc", "--pid", "--fork", "--kill-child", "--mount-proc"];
    const [program = "", ...args] = [
      ...(host.enter?.(null) ?? assert.fail()),
      ...unshare,
      "bash",
      "-ec",
      boot,
      "boot",
      name,
      bindir,
      process.execPath,
      shared,
    ];
    const holder = spawn(program, args, { stdio: ["pipe", "pipe", "inherit"] });
    const [reported] = await Promise.race([once(holder.stdout, "data"), once(holder, "exit")]);
    assert.equal(String(reported), "ready\n", `could not boot ${name}`);
    holder.stdout.destroy();
    keepNothing(holder);
    return new Machine(name, host.address, holder);
  }

  /** Runs a shell command as root and returns all of its output. With `answers`, it runs on a terminal. */
  async run(command: string, { status = 0, answers }: { status?: number; answers?: Answers } = {}): Promise<string> {
    const namespaces = { net: "net", mount: "mnt", uts: "uts", ipc: "ipc", pid: "pid_for_children" };
    const enter = Object.entries(namespaces).map(([option, file]) => `--${option}=/proc/${this.holder.pid}/ns/${file}`);
    const shell = answers === undefined ? ["bash", "--norc", "-ec", command] : ["script", "-qec", command, "/dev/null"];
    const child = spawn("nsenter", [...enter, ...shell], { env: environment });
    let output = "";
    const onData = (chunk: Buffer) => {
      output += chunk;
      const [, answer] = answers?.find(([prompt]) => prompt.test(String(chunk))) ?? [];
      if (answer !== undefined) child.stdin.write(`${answer}\n`);
    };
    child.stdout.on("data", onData);
    child.stderr.on("data", onData);
    const [actual] = await once(child, "close");
    const transcript = `${this.name}# ${command}\n${output}`;
    if (process.env.PG_REPLICA_TRANSCRIPT) process.stderr.write(transcript);
    if (actual !== status) assert.fail(`exit status ${actual}\n${transcript}\n${(await this.log()).slice(-3000)}`);
    return output.trim();
  }

  /** Runs a statement as the superuser. */
  sql(statement: string, database = "postgres"): Promise<string> {
    return this.run(`runuser -u postgres -- psql -XAtq -v ON_ERROR_STOP=1 ${database} <<'END'\n${statement}\nEND`);
  }

  /** Repeats a command until it succeeds and its output matches. */
  async waitForCommand(command: string, expected = /^/): Promise<void> {
    const matches = () => this.run(command).then((output) => expected.test(output) || output);
    await waitFor(`"${command}" on ${this.name} to succeed and print ${expected}`, matches, timeoutMs, pollMs);
  }

  /** Repeats a statement until it returns exactly these rows. */
  async waitForRows(statement: string, expected: string, database?: string): Promise<void> {
    const matches = () => this.sql(statement, database).then((rows) => rows === expected || rows);
    await waitFor(`"${statement}" on ${this.name} to return "${expected}"`, matches, timeoutMs, pollMs);
  }

  /** Freezes and then kills the node's service and its descendants, so that none sees another end. */
  async crash(): Promise<void> {
    await this.run(`freeze() { kill -STOP $1 || return 0; echo $1; for child in $(ps -o pid= --ppid $1); do freeze $child; done; }
      kill -KILL $(freeze $(cat /run/pg_replica.pid))`);
  }

  log(): Promise<string> {
    return readFile(this.#logFile, "utf8").catch(() => "");
  }

  /** Ends the machine's processes and discards its files. */
  destroy(): void {
    this.#saveLog();
    this.holder.stdin?.end();
  }
}
