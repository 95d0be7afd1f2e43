/** Reads the state of other processes' TCP connections from /proc. */
import { readdir, readlink } from "node:fs/promises";
import type { SocketSample } from "../../control/server/stalls/interrupted-stream.js";
import { readKernelFile, readText } from "../../storage/limited-read.js";

const established = "01";
const tables = ["tcp", "tcp6"];
/** Older kernels count a connection's first timeout under one of these names, depending on its congestion state. */
const timeoutCounters = [
  "TCPTimeouts",
  "TCPLossFailures",
  "TCPRenoFailures",
  "TCPSackFailures",
  "TCPRenoRecoveryFail",
  "TCPSackRecoveryFail",
];

export interface TcpSocket extends SocketSample {
  /** What a file descriptor of the socket links to in /proc. */
  readonly file: string;
  readonly localPort: number;
  readonly remotePort: number;
}

/** Resolves with null if the process has no established TCP connection, or the operating system does not show it. */
export async function sampleSocket(pid: number): Promise<SocketSample | null> {
  const files = await openFiles(pid);
  for (const table of tables) {
    const socket = findSocket(await readText(`/proc/${pid}/net/${table}`, "latin1").catch(() => ""), files);
    if (socket !== null) return socket;
  }
  return null;
}

/** The targets of a process's file descriptors. */
export async function openFiles(pid: number): Promise<string[]> {
  const fds = await readdir(`/proc/${pid}/fd`).catch(() => []);
  return Promise.all(fds.map((fd) => readlink(`/proc/${pid}/fd/${fd}`).catch(() => "")));
}

/** The connections to `port` whose peer has not acknowledged data that was sent again. */
export async function retransmittingSockets(port: number): Promise<TcpSocket[]> {
  const sockets: TcpSocket[] = [];
  for (const table of tables) {
    const text = await readText(`/proc/self/net/${table}`, "latin1").catch(() => "");
    // A busy server has thousands of lines. This matches those whose retransmission timer has fired.
    sockets.push(...parseSockets(text.match(/^.* 01:\w{8} (?!0{8}).*$/gm) ?? []));
  }
  return sockets.filter(({ localPort }) => localPort === port);
}

/** Grows whenever a connection in this network namespace begins to retransmit after a timeout. Null if unknown. */
export function countTimeouts(netstat = readKernelFile("/proc/self/net/netstat")): number | null {
  const [names = [], values = []] = netstat.match(/^TcpExt:.*/gm)?.map((line) => line.split(" ")) ?? [];
  const count = timeoutCounters.reduce((sum, name) => sum + Number(values[names.indexOf(name)]), 0);
  return Number.isNaN(count) ? null : count;
}

/** @param files the targets of the process's file descriptors */
export function findSocket(table: string, files: readonly string[]): SocketSample | null {
  for (const file of files) {
    const inode = /^socket:\[(\d+)]$/.exec(file)?.[1];
    if (inode === undefined) continue;
    const lines = table.split("\n").filter((line) => line.includes(inode));
    const socket = parseSockets(lines).find((socket) => socket.file === file);
    if (socket) return { probes: socket.probes, retransmits: socket.retransmits, unreadBytes: socket.unreadBytes };
  }
  return null;
}

/** Returns the established connections among these lines of /proc/net/tcp. */
function parseSockets(lines: readonly string[]): TcpSocket[] {
  const afterColon = (pair = "") => Number.parseInt(pair.split(":")[1] ?? "", 16);
  return lines.flatMap((line) => {
    const [, local, remote, state, queues, , retransmits = "", , probes, inode] = line.trim().split(/\s+/);
    if (state !== established) return [];
    return {
      file: `socket:[${inode}]`,
      localPort: afterColon(local),
      remotePort: afterColon(remote),
      probes: Number(probes),
      retransmits: Number.parseInt(retransmits, 16),
      unreadBytes: afterColon(queues),
    };
  });
}
