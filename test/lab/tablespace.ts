// A tablespace's location, behind which each host has a directory of its own. In the lab only.
import assert from "node:assert/strict";
import { execFileSync } from "node:child_process";
import { mkdirSync } from "node:fs";
import { join } from "node:path";
import type { DemoHost } from "../../src/cli/demo/demo-cluster.js";
import { own } from "../harness/installation.js";
import { isInLab } from "./enter.js";

export class Tablespace {
  readonly #disks: string;

  /** @param disks has a directory or a mount point for each host, under its name */
  constructor(
    readonly location: string,
    disks: string,
    hosts: readonly string[],
  ) {
    if (!isInLab()) throw new Error("enterLab() comes first: this would change the machine's own mounts");
    this.#disks = disks;
    for (const directory of [location, ...hosts.map((name) => this.directoryOf(name))]) {
      mkdirSync(directory, { recursive: true });
      own(directory);
    }
    // Otherwise a disk that is unmounted here would stay mounted for the other hosts' processes.
    execFileSync("mount", ["--make-rshared", "/"]);
  }

  directoryOf(name: string): string {
    return join(this.#disks, name, "tablespace");
  }

  mountedOn(name: string, host: DemoHost): DemoHost {
    const bind = ["sh", "-ec", 'mount --bind "$0" "$1"; shift; exec "$@"', this.directoryOf(name), this.location];
    const enter = host.enter ?? assert.fail(`host ${name} is not in the lab`);
    return { ...host, enter: (user) => ["unshare", "--mount", "--propagation", "slave", ...bind, ...enter(user)] };
  }
}
