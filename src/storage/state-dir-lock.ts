/**
 * Allows only one agent per state directory.
 *
 * The lock is an abstract Unix socket named after the directory's device and inode. Binding is atomic, the kernel
 * releases the name when the holder dies, and symbolic links or bind mounts lead to the same name. Node has no flock,
 * and a lock file alone cannot be taken over without a race.
 *
 * Abstract names are private to a network namespace, so a file also records the holder's PID, start time and boot ID.
 * It identifies the holder in messages, and detects one in another network namespace. A process that waits for the lock
 * connects to the socket, which tells a lingering holder that it is being replaced. Any local user can do that, so a call,
 * which asks the holder for work, must begin with a key from the file.
 */

import { randomUUID } from "node:crypto";
import { readdir, readlink, stat, unlink } from "node:fs/promises";
import { createConnection, createServer, type Server, type Socket } from "node:net";
import { join } from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import * as v from "valibot";
import { writeFileAtomically } from "./disk.js";
import { attempt, errorCode, ioError, StorageError } from "./errors.js";
import { prepareDirectory } from "./file-storage.js";
import { readText, readTextSync } from "./limited-read.js";
import { useSpare } from "./spare.js";

export interface StateDirLock {
  /** True if another process has asked for the lock, or if the directory was removed so that none could ask. */
  readonly wanted: boolean;
  release(): Promise<void>;
}

/** Receives a call. When the socket closes, the lock counts as wanted. */
export type OnCall = (socket: Socket, request: string) => void;

const pollMs = 25;
const callTimeoutMs = 1000;
const holderSchema = v.object({
  pid: v.number(),
  startTime: v.string(),
  bootId: v.string(),
  key: v.optional(v.string()),
});
type Holder = v.InferOutput<typeof holderSchema>;

/**
 * Creates the directory (0700) if necessary.
 * @param waitMs how long to wait for a holder that is exiting
 * @throws StorageError STORAGE_IN_USE, naming the holder
 */
export async function lockStateDir(dir: string, waitMs: number, onCall?: OnCall): Promise<StateDirLock> {
  const path = join(dir, "lock");
  await prepareDirectory(dir, [path]);
  const name = await lockName(dir);
  const key = onCall && randomUUID();
  const deadline = performance.now() + waitMs;
  for (;;) {
    let wanted = false;
    const server = await bind(name, path, (socket) => {
      socket
        .on("error", () => undefined)
        .on("close", () => {
          wanted = true;
        });
      if (key === undefined) return void socket.destroy();
      socket.setEncoding("utf8").setTimeout(callTimeoutMs, () => socket.destroy());
      socket.once("data", (text: string) => {
        if (text.startsWith(key)) onCall?.(socket.setTimeout(0), text.slice(key.length));
        else socket.destroy();
      });
    });
    const holder = await readHolder(path);
    const foreign = holder !== null && holder.pid !== process.pid && (await isAlive(holder));
    if (server !== null && !foreign) {
      // Free space for the new holder's writes, starting with this file.
      await useSpare(dir);
      return take(server, path, key, () => wanted);
    }
    if (server === null) await knock(name);
    else await close(server);
    if (performance.now() >= deadline) throw inUse(path, holder);
    await sleep(pollMs);
  }
}

/** Whether an agent runs with this state directory. */
export async function isLocked(dir: string): Promise<boolean> {
  const holder = await readHolder(join(dir, "lock"));
  return holder !== null && (await isAlive(holder));
}

/** Sends `request` to the holder. Returns null if there is none, or if it takes no calls. */
export async function callHolder(dir: string, request: string): Promise<{ pid: number; socket: Socket } | null> {
  const holder = await readHolder(join(dir, "lock"));
  if (holder?.key === undefined || !(await isAlive(holder))) return null;
  // A "close" event follows each error.
  const socket = createConnection({ path: await lockName(dir) }).on("error", () => undefined);
  socket.write(holder.key + request);
  return { pid: holder.pid, socket };
}

/** Longer than a write to a slow disk. */
const briefWaitMs = 60_000;
const briefPollMs = 2;

/** Serializes the changes of one file between the processes of a node. @throws StorageError STORAGE_IN_USE, naming the holder */
export async function lockBriefly(dir: string, file: string, waitMs = briefWaitMs): Promise<AsyncDisposable> {
  const [path, name] = [join(dir, file), `${await lockName(dir)}.${file}`];
  for (const deadline = performance.now() + waitMs; ; await sleep(briefPollMs)) {
    const server = await bind(name, path, (socket) => socket.destroy());
    if (server !== null) return server;
    if (performance.now() >= deadline) throw await stillLocked(path, name);
  }
}

async function stillLocked(path: string, name: string): Promise<StorageError> {
  const shownName = name.replace("\0", "@");
  const pid = await findListener(shownName).catch(() => null);
  const who = pid === null ? "another process" : `process ${pid}`;
  const search = pid === null ? `To find that process, run as root: ss -xlp | grep -F ${shownName}. ` : "";
  const hint = `${search}If it is waiting for the disk, repair the disk. Otherwise kill it, which cannot damage the file.`;
  return new StorageError("STORAGE_IN_USE", path, `${who} has not released its lock`, hint);
}

/** Returns the process that has bound an abstract name. Null if it is hidden, like those of other users and containers. */
async function findListener(shownName: string): Promise<number | null> {
  // The last two columns are the inode and the name, which may be padded with zero bytes that also appear as "@".
  const sockets = (await readText("/proc/net/unix")).split("\n").map((line) => line.replace(/@+$/, "").split(/ +/));
  const links = new Set(sockets.filter((row) => row.at(-1) === shownName).map((row) => `socket:[${row.at(-2)}]`));
  for (const pid of (await readdir("/proc")).filter((entry) => /^\d+$/.test(entry))) {
    for (const fd of await readdir(`/proc/${pid}/fd`).catch(() => []))
      if (links.has(await readlink(`/proc/${pid}/fd/${fd}`).catch(() => ""))) return Number(pid);
  }
  return null;
}

async function lockName(dir: string): Promise<string> {
  const { dev, ino } = await attempt(dir, "locking", () => stat(dir, { bigint: true }));
  return `\0pg_replica.state-dir.${dev}.${ino}`;
}

/** Null when another process has the name. */
function bind(name: string, path: string, onConnection: (socket: Socket) => void): Promise<Server | null> {
  return new Promise((resolve, reject) => {
    const server = createServer(onConnection);
    // Any local user can connect to an abstract socket, and each connection takes one of the agent's files.
    server.maxConnections = 64;
    server.once("error", (error) => {
      if (errorCode(error) === "EADDRINUSE") resolve(null);
      else reject(ioError(path, "locking", error));
    });
    server.listen(name, () => {
      server.unref();
      resolve(server);
    });
  });
}

/** Notifies the holder that another process is waiting. */
function knock(name: string): Promise<void> {
  return new Promise((resolve) => {
    const socket = createConnection({ path: name });
    socket.once("connect", () => socket.destroy());
    // The holder may have just exited, in which case the lock is free.
    socket.once("error", () => socket.destroy());
    socket.once("close", () => resolve());
  });
}

async function take(
  server: Server,
  path: string,
  key: string | undefined,
  isWanted: () => boolean,
): Promise<StateDirLock> {
  const self: Holder = {
    pid: process.pid,
    startTime: (await processStartTime(process.pid)) ?? "",
    bootId: await bootId(),
    key,
  };
  const text = `${JSON.stringify(self)}\n`;
  await writeFileAtomically(path, text, 0o600);
  let released: Promise<void> | null = null;
  return {
    get wanted() {
      return isWanted() || !holds(path, text);
    },
    release() {
      released ??= unlink(path)
        .catch((error: unknown) => {
          if (errorCode(error) !== "ENOENT") throw ioError(path, "unlocking", error);
        })
        .finally(() => close(server));
      return released;
    },
  };
}

function holds(path: string, text: string): boolean {
  try {
    return readTextSync(path) === text;
  } catch {
    return false;
  }
}

function close(server: Server): Promise<void> {
  return new Promise((resolve) => server.close(() => resolve()));
}

/**
 * Returns null if the file is missing or unreadable. The socket is the real lock, and this file is only a secondary
 * check.
 */
async function readHolder(path: string): Promise<Holder | null> {
  let text: string;
  try {
    text = await readText(path);
  } catch (error) {
    if (errorCode(error) === "ENOENT") return null;
    throw ioError(path, "reading", error);
  }
  try {
    return v.parse(holderSchema, JSON.parse(text));
  } catch {
    return null;
  }
}

/** Process ids are reused; pid, start time and boot together are not. */
async function isAlive(holder: Holder): Promise<boolean> {
  return holder.bootId === (await bootId()) && holder.startTime === (await processStartTime(holder.pid));
}

/** Clock ticks since boot (proc(5), field 22), or null when there is no such process or it is a zombie. */
async function processStartTime(pid: number): Promise<string | null> {
  try {
    const text = await readText(`/proc/${pid}/stat`);
    // The command name may hold spaces and parentheses; fields are counted from its last closing one.
    const fields = text.slice(text.lastIndexOf(")") + 2).split(" ");
    return fields[0] === "Z" || fields[0] === "X" ? null : (fields[19] ?? null);
  } catch (error) {
    if (errorCode(error) === "ENOENT" || errorCode(error) === "ESRCH") return null;
    throw ioError(`/proc/${pid}/stat`, "reading", error);
  }
}

/** Returns an ID that is unique to this machine and this boot. */
export async function bootId(): Promise<string> {
  return (await readText("/proc/sys/kernel/random/boot_id")).trim();
}

function inUse(path: string, holder: Holder | null): StorageError {
  const who = holder === null ? "another process" : `process ${holder.pid}`;
  return new StorageError(
    "STORAGE_IN_USE",
    path,
    `${who} is using this state directory`,
    "Only one agent may run on a state directory: stop the other one, or set pg_replica.state_dir to a directory of its own.",
  );
}
