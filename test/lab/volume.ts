// A volume that can be unmounted, which leaves an empty mount point. In the lab only: it ends with the lab's mounts.
import { execFileSync } from "node:child_process";
import { mkdirSync, readdirSync, rmSync } from "node:fs";
import { join } from "node:path";
import { own } from "../harness/installation.js";
import { isInLab } from "./enter.js";

export class Volume {
  #isMounted = false;

  /** @param path the mount point @param content the directory that holds the volume's files */
  constructor(
    readonly path: string,
    readonly content: string,
  ) {
    if (!isInLab()) throw new Error("enterLab() comes first: this would mount in the machine's own tree");
    for (const directory of [path, content]) {
      mkdirSync(directory, { recursive: true });
      own(directory);
    }
    this.mount();
  }

  get isMounted(): boolean {
    return this.#isMounted;
  }

  /** Discards what was written to the bare mount point. */
  mount(): void {
    if (this.#isMounted) return;
    for (const name of readdirSync(this.path)) rmSync(join(this.path, name), { recursive: true });
    execFileSync("mount", ["--bind", this.content, this.path]);
    this.#isMounted = true;
  }

  /** Files that are open stay usable. */
  unmount(): void {
    if (!this.#isMounted) return;
    execFileSync("umount", ["--lazy", this.path]);
    this.#isMounted = false;
  }
}
