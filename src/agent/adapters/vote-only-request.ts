/**
 * How `prepare` asks an agent that has outlived its server to keep voting. The request goes to the process that has
 * locked the state directory.
 */

import { readlinkSync } from "node:fs";
import type { Verdict } from "../../lifecycle/verdict.js";
import { readTextSync } from "../../storage/limited-read.js";
import { agentVersion } from "../view.js";

/** The agent sends one on each line. One that has outlived its server closes the connection to decline. */
export type VoteOnlyReply =
  | { readonly isTaken: true }
  | { readonly isBusy: true }
  | { readonly log: string }
  | { readonly verdict: Verdict }
  | { readonly exitCode: number };

/**
 * The prefix of every request. It is equal in two processes of one release and one service. The agent of a
 * server that was started by hand has other limits, mounts or variables than a child of `prepare` would have.
 */
export function compatibilityKey(): string {
  const place = [() => readTextSync("/proc/self/cgroup"), () => readlinkSync("/proc/self/ns/mnt")].map((read) => {
    try {
      return read();
    } catch {
      // Not every kernel has these.
      return null;
    }
  });
  return JSON.stringify([agentVersion, process.env.PG_REPLICA_FOLLOWS_BINDIR, ...place]);
}
