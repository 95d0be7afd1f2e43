/**
 * Gives each simulated host the same CPU share, regardless of the number of hosts, by putting it in its own control
 * group (see the kernel's Documentation/scheduler/sched-bwc.rst). Supports cgroup v1 and v2, and needs root.
 */

import { accessSync, constants, existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { describeError } from "../../src/control/errors.js";

/** The kernel's minimum quota. The shorter it is, the more a share behaves like a slow CPU. */
const quotaMicros = 1000;

export interface CpuController {
  readonly version: 1 | 2;
  readonly directory: string;
}

/** @param mounts the content of /proc/self/mounts @throws Error if no hierarchy has the CPU controller */
export function findCpuController(mounts = readFileSync("/proc/self/mounts", "utf8")): CpuController {
  for (const line of mounts.split("\n")) {
    const [, directory = "", type] = line.split(" ");
    if (type === "cgroup" && existsSync(join(directory, "cpu.cfs_quota_us"))) return { version: 1, directory };
    if (type !== "cgroup2") continue;
    const handedOn = readFileSync(join(directory, "cgroup.subtree_control"), "utf8").split(/\s+/);
    if (handedOn.includes("cpu")) return { version: 2, directory };
  }
  throw new Error(
    "the cgroup CPU controller is not enabled; as root: echo +cpu > /sys/fs/cgroup/cgroup.subtree_control",
  );
}

export class ProcessorShares {
  readonly #controller: CpuController;
  readonly #periodMicros: number;
  readonly #groups = new Map<string, string>();

  /** @param share a fraction of one CPU, up to 1 @throws Error if this user cannot create control groups */
  constructor(share: number, controller = findCpuController()) {
    this.#controller = controller;
    this.#periodMicros = Math.round(quotaMicros / share);
    try {
      accessSync(controller.directory, constants.W_OK);
    } catch (error) {
      throw new Error(`could not create a control group (${describeError(error)}): run this as root`);
    }
  }

  /**
   * Limits each host, including the processes that it starts later, to its share.
   * @param hosts process IDs by host name
   * @returns a function that removes the limits
   */
  limit(hosts: ReadonlyMap<string, readonly number[]>): () => void {
    for (const [name, pids] of hosts) for (const pid of pids) moveUnlessEnded(pid, this.#groupOf(name));
    const setAll = (quota: number | null) => {
      for (const name of hosts.keys()) this.#setQuota(this.#groupOf(name), quota);
    };
    setAll(quotaMicros);
    return () => setAll(null);
  }

  /** Call this after all processes in the groups have exited. */
  remove(): void {
    for (const group of this.#groups.values()) rmdirSync(group);
    this.#groups.clear();
  }

  #groupOf(name: string): string {
    const known = this.#groups.get(name);
    if (known !== undefined) return known;
    const group = join(this.#controller.directory, `pg_replica-bench-${process.pid}-${this.#groups.size}`);
    mkdirSync(group);
    this.#groups.set(name, group);
    return group;
  }

  #setQuota(group: string, micros: number | null): void {
    if (this.#controller.version === 2) {
      writeFileSync(join(group, "cpu.max"), `${micros ?? "max"} ${this.#periodMicros}`);
      return;
    }
    writeFileSync(join(group, "cpu.cfs_period_us"), String(this.#periodMicros));
    writeFileSync(join(group, "cpu.cfs_quota_us"), String(micros ?? -1));
  }
}

function moveUnlessEnded(pid: number, group: string): void {
  try {
    writeFileSync(join(group, "cgroup.procs"), String(pid));
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== "ESRCH") throw error;
  }
}
