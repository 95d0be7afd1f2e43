// Mount, network and process namespaces with no route out, in which a container engine cannot disturb the machine.
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { chmodSync, existsSync, readFileSync, rmSync } from "node:fs";
import { join } from "node:path";
import { execute } from "../drills/packages/machine.js";
import { temporaryDirectory } from "../harness/installation.js";
import { Hopeless, waitFor } from "../harness/wait.js";

/** Podman would replace a loopback address with public resolvers. */
const resolver = "10.89.99.1";

/** The namespaces end with this process, however it ends, because that closes the input of `cat`. */
const prologue = `ip link set lo up
  ip address add ${resolver}/32 dev lo
  echo 'nameserver ${resolver}' >"$0/resolv.conf"
  own=$(readlink -m /etc/resolv.conf)
  mount -t tmpfs -o mode=755 none /run
  mount -t tmpfs none /dev/shm
  case $own in /run/*) install -D /dev/null "$own" ;; esac
  mount --bind "$0/resolv.conf" /etc/resolv.conf
  touch "$0/ready"
  exec catatonit cat`;

export class Sandbox {
  private constructor(
    /** For temporary files. It has the same path inside. */
    readonly directory: string,
    private readonly holder: ChildProcess,
    private readonly initPid: number,
  ) {}

  static async create(): Promise<Sandbox> {
    const directory = temporaryDirectory();
    chmodSync(directory, 0o755);
    const namespaces = ["--mount", "--net", "--pid", "--kill-child", "--mount-proc"];
    const holder = spawn("unshare", [...namespaces, "sh", "-ec", prologue, directory], {
      stdio: ["pipe", "ignore", "inherit"],
    });
    await waitFor("the namespaces", () => {
      if (holder.exitCode !== null) throw new Hopeless("unshare has failed");
      return existsSync(join(directory, "ready"));
    });
    const initPid = Number(readFileSync(`/proc/${holder.pid}/task/${holder.pid}/children`, "utf8"));
    return new Sandbox(directory, holder, initPid);
  }

  /** Returns a command line that runs `args` inside, in the present directory. */
  command(args: readonly string[]): string[] {
    return ["nsenter", `--target=${this.initPid}`, "--mount", "--net", "--pid", "--wd", ...args];
  }

  run(args: readonly string[]): Promise<string> {
    return execute(this.command(args));
  }

  /** Ends every process inside. */
  async destroy(): Promise<void> {
    this.holder.stdin?.end();
    if (this.holder.exitCode === null && this.holder.signalCode === null) await once(this.holder, "exit");
    rmSync(this.directory, { recursive: true, force: true });
  }
}
