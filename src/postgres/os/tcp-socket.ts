/** Reads the state of another process's TCP connection from /proc. */
import { readdir, readlink } from "node:fs/promises";
import type { SocketSample } from "../../control/server/stalls/interrupted-stream.js";
import { readText } from "../../storage/limited-read.js";

const established = "01";

/** Resolves with null if the process has no established TCP connection, or the operating system does not show it. */
export async function sampleSocket(pid: number): Promise<SocketSample | null> {
  const fds = await readdir(`/proc/${pid}/fd`).catch(() => []);
  const files = await Promise.all(fds.map((fd) => readlink(`/proc/${pid}/fd/${fd}`).catch(() => "")));
  for (const table of ["tcp", "tcp6"]) {
    const socket = findSocket(await readText(`/proc/${pid}/net/${table}`, "latin1").catch(() => ""), files);
    if (socket !== null) return socket;
  }
  return null;
}

/** @param files the targets of the process's file descriptors */
export function findSocket(table: string, files: readonly string[]): SocketSample | null {
  for (const file of files) {
    const inode = /^socket:\[(\d+)]$/.exec(file)?.[1];
    if (inode === undefined) continue;
    for (const line of table.split("\n").filter((one) => one.includes(inode))) {
      const [, , , state, queues = "", , retransmits = "", , probes, found] = line.trim().split(/\s+/);
      if (state !== established || found !== inode) continue;
      const unreadBytes = Number.parseInt(queues.split(":")[1] ?? "", 16);
      return { probes: Number(probes), retransmits: Number.parseInt(retransmits, 16), unreadBytes };
    }
  }
  return null;
}
