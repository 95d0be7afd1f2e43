// A node's disk that can lose power, and with it every write that was not flushed. It is ext4 on a loop device, which the
// kernel releases with the lab's mounts.
import assert from "node:assert/strict";
import { execFile, execFileSync, spawnSync } from "node:child_process";
import { chmodSync, mkdirSync, realpathSync, rmSync, statfsSync, truncateSync, writeFileSync } from "node:fs";
import { join } from "node:path";
import { fileURLToPath } from "node:url";
import { promisify } from "node:util";
import { readFileIfThere } from "../../src/storage/durable-file.js";
import { own, temporaryDirectory } from "../harness/installation.js";
import { waitFor } from "../harness/wait.js";
import { type Disk, SmallDisk } from "./disk.js";

const run = promisify(execFile);
const source = fileURLToPath(new URL("../../../test/lab/power-cut.c", import.meta.url));

/** By default ext4 would flush a file that replaces another, and its journal every five seconds, which hides a missing fsync. */
const mountOptions = "loop,noauto_da_alloc,commit=600,discard";

/** Null when this user can make such disks; otherwise what is in the way, and what to do. */
export function powerDiskProblem(): string | null {
  const directory = temporaryDirectory();
  try {
    const probe = 'mkfs.ext4 -q "$0/image" 8M && mount -o loop "$0/image" "$0"';
    const { status, stderr } = spawnSync("unshare", ["--mount", "sh", "-c", probe, directory], { encoding: "utf8" });
    if (status === 0) return null;
    return (
      `this user cannot mount a loop device here (${stderr?.trim().split("\n")[0] || `status ${status}`}). ` +
      "Run this as root, with access to /dev/loop-control and with e2fsprogs installed."
    );
  } finally {
    rmSync(directory, { recursive: true });
  }
}

export class PowerDisk implements Disk {
  readonly #medium: SmallDisk;
  readonly #image: string;
  readonly #cutter: string;
  readonly #filler: string;

  private constructor(
    readonly path: string,
    sizeMb: number,
  ) {
    this.#medium = new SmallDisk(`${path}.medium`, sizeMb + 1, null);
    this.#image = join(realpathSync(this.#medium.path), "image");
    this.#cutter = join(this.#medium.path, "power-cut");
    this.#filler = join(path, "filler");
    execFileSync("cc", ["-O1", "-Wall", "-Werror", "-o", this.#cutter, source]);
    writeFileSync(this.#image, "");
    truncateSync(this.#image, sizeMb * 1024 * 1024);
    execFileSync("mkfs.ext4", ["-q", "-m", "0", "-E", "lazy_itable_init=0,lazy_journal_init=1", this.#image]);
    mkdirSync(path);
  }

  /** @throws AssertionError unless a trial cut keeps a flushed write and discards an unflushed one */
  static async create(path: string, sizeMb: number): Promise<PowerDisk> {
    const disk = new PowerDisk(path, sizeMb);
    await disk.mount();
    own(path);
    chmodSync(path, 0o700);
    await disk.#expectLoss();
    return disk;
  }

  /** From now on, all I/O on these disks fails. Their users must exit before `unmount()`. */
  static cut(disks: readonly PowerDisk[]): void {
    const [first] = disks;
    const volumes = disks.flatMap((disk) => [disk.path, disk.#image]);
    if (first !== undefined) execFileSync(first.#cutter, volumes);
  }

  async mount(): Promise<void> {
    await run("mount", ["-o", mountOptions, this.#image, this.path]);
  }

  /** Also waits for the loop device, because `mount` would use it again, with the file system that was shut down. */
  async unmount(): Promise<void> {
    await waitFor(`${this.path} to be unmounted`, () => run("umount", [this.path]));
    const isReleased = async () => (await run("losetup", ["--associated", this.#image])).stdout || true;
    await waitFor(`the loop device of ${this.path} to be released`, isReleased);
  }

  fill(): void {
    const { blocks, bsize } = statfsSync(this.path);
    // This fails, and ext4 keeps what it has allocated until then.
    spawnSync("fallocate", ["--length", String(blocks * bsize), this.#filler]);
    assert(statfsSync(this.path).bavail < blocks / 20, `${this.path} could not be filled`);
  }

  free(): void {
    rmSync(this.#filler);
  }

  async destroy(): Promise<void> {
    await this.unmount();
    await this.#medium.destroy();
  }

  async #expectLoss(): Promise<void> {
    const file = join(this.path, "trial");
    // Any program on the machine can flush all disks just before the cut.
    for (let attempt = 0; attempt < 3; attempt++) {
      writeFileSync(file, "flushed", { flush: true });
      writeFileSync(file, "pending", { flag: "r+" });
      PowerDisk.cut([this]);
      await this.unmount();
      await this.mount();
      if (readFileIfThere(file) === "flushed") return rmSync(file);
    }
    assert.fail(`a power failure must leave only the flushed write in ${file}, but left "${readFileIfThere(file)}"`);
  }
}
