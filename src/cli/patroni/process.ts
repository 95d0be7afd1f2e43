/** Finds this machine's running Patroni, and the programs that depend on it. */
import { readlinkSync, statSync } from "node:fs";
import { basename, resolve } from "node:path";
import { runningPids, statFields } from "../../postgres/os/processes.js";
import { readKernelFile } from "../../storage/limited-read.js";

export interface PatroniProcess {
  readonly pid: number;
  readonly parentPid: number;
  readonly uid: number;
  /** Its configuration file or directory. Empty if the environment has all of its configuration. */
  readonly file: string;
}

const wordsOf = (pid: number, name: "cmdline" | "environ") =>
  readKernelFile(`/proc/${pid}/${name}`).split("\0").filter(Boolean);

/** Returns Patroni's arguments, or null if this is the command line of another program. */
export function patroniArguments([program = "", ...args]: readonly string[]): string[] | null {
  const words = basename(program).startsWith("python") ? args : [program, ...args];
  const at = words.findIndex((word) => !word.startsWith("-"));
  return /^patroni(\.py)?$/.test(basename(words[at] ?? "")) ? words.slice(at + 1) : null;
}

export function runningPatronis(): PatroniProcess[] {
  const found = runningPids().flatMap((pid) => {
    const args = patroniArguments(wordsOf(pid, "cmdline"));
    if (args === null) return [];
    const path = args.find((word) => !word.startsWith("-"));
    try {
      const file = path === undefined ? "" : resolve(readlinkSync(`/proc/${pid}/cwd`), path);
      return [{ pid, parentPid: Number(statFields(pid)?.[1]), uid: statSync(`/proc/${pid}`).uid, file }];
    } catch {
      // It has just ended.
      return [];
    }
  });
  // As process 1, Patroni only reaps children, and leaves the work to a copy of itself.
  return found.filter(({ pid }) => !found.some(({ parentPid }) => parentPid === pid));
}

/** The variables with which the process was started. */
export function environmentOf(pid: number): Record<string, string> {
  return Object.fromEntries(
    wordsOf(pid, "environ").map((word) => [word.slice(0, word.indexOf("=")), word.slice(word.indexOf("=") + 1)]),
  );
}

/** The running programs that are commonly set up to read Patroni's leader key. */
export function storeWatchers(): string[] {
  const programs = runningPids().map((pid) => basename(wordsOf(pid, "cmdline")[0] ?? ""));
  return [...new Set(programs.filter((name) => /^(vip-manager2?|confd|consul-template)$/.test(name)))];
}
