/**
 * Counts the bytes that processes exchange over TCP. /proc/PID/io counts read() and write(), but not the send() and recv() of
 * libssh2, libcurl and libpq. The kernel tells a connection's counters only through netlink, which `ss` of iproute2 reads.
 */
import { execFile } from "node:child_process";
import { openFiles } from "./tcp-socket.js";

const answerLimitMs = 5000;
/** A connection has about 600 bytes of output, and a busy machine has tens of thousands. */
const maxOutputBytes = 256 * 2 ** 20;

export class NetworkActivity {
  /** By what a descriptor of the socket links to. A connection keeps its last count when it closes. */
  readonly #connections = new Map<string, { readonly pid: number; readonly bytes: number }>();

  /** The bytes seen so far, of one process or of all. */
  bytesOf(pid?: number): number {
    let total = 0;
    for (const connection of this.#connections.values())
      if (pid === undefined || connection.pid === pid) total += connection.bytes;
    return total;
  }

  /** Reads the counters of these processes' connections. Finds none without `ss`, or for another user's process. */
  async sample(pids: readonly number[]): Promise<void> {
    const owners = new Map<string, number>();
    for (const pid of pids)
      for (const file of await openFiles(pid)) if (file.startsWith("socket:")) owners.set(file, pid);
    if (owners.size === 0) return;
    for (const line of (await listConnections()).split(/\n(?=\S)/)) {
      const file = `socket:[${/ ino:(\d+)/.exec(line)?.[1]}]`;
      const pid = this.#connections.get(file)?.pid ?? owners.get(file);
      if (pid === undefined || !owners.has(file)) continue;
      // Only acknowledged bytes count, so retransmissions to a lost host do not.
      const count = (name: string) => Number(new RegExp(` bytes_${name}:(\\d+)`).exec(line)?.[1] ?? 0);
      this.#connections.set(file, { pid, bytes: count("acked") + count("received") });
    }
  }
}

/** Each connection's details follow on an indented line. */
function listConnections(): Promise<string> {
  // Red Hat has the program in a directory that a service's PATH may lack.
  const env = { PATH: `${process.env.PATH}:/usr/sbin:/usr/bin:/sbin:/bin` };
  const options = { env, cwd: "/", timeout: answerLimitMs, maxBuffer: maxOutputBytes };
  const args = ["--tcp", "--info", "--extended", "--numeric", "state", "established"];
  return new Promise<string>((resolve) => {
    execFile("ss", args, options, (_error, output) => resolve(output));
  }).catch(() => "");
}
