/** A server in a process namespace of its own, as in a container: postgres is process 1 there, or a tiny init is. */
import { type ChildProcess, execFileSync, spawn } from "node:child_process";
import { closeSync, openSync, readdirSync, readFileSync, readlinkSync, rmSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { account, bindir } from "../../harness/installation.js";
import { Hopeless, waitFor } from "../../harness/wait.js";
import { FakeAgentServer } from "./server.js";

const isRoot = account !== null;

/**
 * Mounts a /proc of the namespace, and a volume on pg_wal, the first argument, and runs the others as process 1. It refuses to mount
 * where that could be seen outside. An ordinary user gets the right to do so by a user namespace.
 */
const enter = `
mount --make-rprivate / 2>/dev/null
if grep -E '^[^ ]+ [^ ]+ [^ ]+ [^ ]+ /proc .* shared:' /proc/self/mountinfo; then
  echo "/proc is a shared mount: it can not be replaced for this namespace alone" >&2; exit 1
fi
wal=$1; shift
mount -t proc proc /proc && mount -t tmpfs none /mnt && cp -a "$wal/." /mnt && mount --bind /mnt "$wal" && exec "$@"`;

interface NamespaceProcess {
  readonly pid: number;
  /** Its number inside. */
  readonly inner: number;
  readonly state: string;
  readonly command: string;
}

export class NamespacedServer {
  #outside: ChildProcess | null = null;
  #ended: number | null = null;

  private constructor(
    readonly server: FakeAgentServer,
    readonly init: string | null,
  ) {}

  static async create(processOne: "postgres" | "init"): Promise<NamespacedServer> {
    const server = await FakeAgentServer.create();
    if (processOne === "postgres") return new NamespacedServer(server, null);
    const init = join(server.directory, "tiny-init");
    const source = fileURLToPath(new URL("../../../../test/integration/extension/tiny-init.c", import.meta.url));
    execFileSync("cc", ["-O1", "-Wall", "-Werror", "-o", init, source]);
    return new NamespacedServer(server, init);
  }

  async start(): Promise<void> {
    const { server } = this;
    // In a chroot the root is no mount point, whose propagation could be changed: `enter` sees to that.
    const namespaces = ["--mount", "--propagation", "unchanged", "--pid", "--fork", "--kill-child"];
    if (!isRoot) namespaces.push("--user", "--map-current-user");
    const asUser = isRoot ? ["setpriv", "--reuid=postgres", "--regid=postgres", "--init-groups", "--"] : [];
    const program = [...(this.init === null ? [] : [this.init]), join(bindir, "postgres")];
    const log = openSync(server.logFile, "a");
    const args = [
      ...namespaces,
      "/bin/sh",
      "-c",
      enter,
      "sh",
      join(server.pgdata, "pg_wal"),
      ...asUser,
      ...program,
      "-D",
      server.pgdata,
    ];
    this.#outside = spawn("unshare", args, { stdio: ["ignore", log, log], cwd: "/" });
    closeSync(log);
    this.#outside.on("exit", (code) => {
      this.#ended = code ?? -1;
    });
    await waitFor("the start of the agent in the namespace", () => {
      if (this.#ended !== null) throw new Hopeless(`the namespace ended with ${this.#ended}:\n${server.log()}`);
      return server.messages("serving").length > 0;
    });
    await waitFor(
      "the server to take connections",
      () =>
        server.log().includes("ready to accept read-only connections") ||
        server.log().includes("ready to accept read only connections"),
    );
  }

  /** What runs inside now, by its number outside. */
  processes(): NamespaceProcess[] {
    const first = this.#childOf(this.#outside?.pid ?? 0);
    if (first === null) return [];
    const namespace = namespaceOf(first);
    return readdirSync("/proc")
      .filter((name) => /^\d+$/.test(name))
      .map(Number)
      .filter((pid) => namespace !== null && namespaceOf(pid) === namespace)
      .flatMap((pid) => describe(pid));
  }

  process(inner: number): NamespaceProcess {
    const found = this.processes().find((one) => one.inner === inner);
    if (found === undefined) throw new Error(`there is no process ${inner} in the namespace`);
    return found;
  }

  /** The number inside of the process that the server's files name. */
  postmaster(): NamespaceProcess {
    return this.process(this.server.postmasterPid());
  }

  agent(): NamespaceProcess {
    return this.process(this.server.messages("started").at(-1)?.pid as number);
  }

  /** Until nothing of the namespace is left. @returns the exit code of its process 1 */
  async end(): Promise<number> {
    return waitFor("the end of the namespace", () => this.#ended ?? undefined);
  }

  async destroy(): Promise<void> {
    this.#outside?.kill("SIGKILL");
    await this.end();
    // Its PID belongs to another process outside the namespace.
    rmSync(join(this.server.pgdata, "postmaster.pid"), { force: true });
    await this.server.destroy();
  }

  #childOf(parent: number): number | null {
    for (const name of readdirSync("/proc").filter((one) => /^\d+$/.test(one))) {
      if (statOf(Number(name))?.parent === parent) return Number(name);
    }
    return null;
  }
}

function statOf(pid: number): { readonly state: string; readonly parent: number } | null {
  try {
    const stat = readFileSync(`/proc/${pid}/stat`, "utf8");
    const [state = "", parent = ""] = stat.slice(stat.lastIndexOf(")") + 2).split(" ");
    return { state, parent: Number(parent) };
  } catch {
    return null;
  }
}

function namespaceOf(pid: number): string | null {
  try {
    // Of a zombie it can not be read any more; that of its children can.
    return readlinkSync(`/proc/${pid}/ns/pid`);
  } catch {
    return null;
  }
}

function describe(pid: number): NamespaceProcess[] {
  try {
    const inner = Number(/^NSpid:.*\s(\d+)$/m.exec(readFileSync(`/proc/${pid}/status`, "utf8"))?.[1]);
    const command = readFileSync(`/proc/${pid}/cmdline`, "utf8").replaceAll("\0", " ").trim();
    return [{ pid, inner, state: statOf(pid)?.state ?? "X", command }];
  } catch {
    return [];
  }
}
