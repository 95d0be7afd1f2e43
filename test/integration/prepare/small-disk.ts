// A file system that is really full: a tmpfs of a few megabytes.
import { execFileSync } from "node:child_process";
import { closeSync, mkdirSync, openSync, renameSync, rmSync, statfsSync, writeSync } from "node:fs";
import { dirname } from "node:path";
import { account } from "../../harness/installation.js";

export interface SmallDisk {
  readonly path: string;
  resize(megabytes: number): void;
  /** Takes all free space away at one instant, so that space which a running server frees afterwards stays free. */
  shrinkToContent(): void;
  remove(): void;
}

/** @throws Error when neither this user nor sudo may mount */
export function smallDisk(path: string, megabytes: number): SmallDisk {
  const owner = account ?? { uid: process.getuid?.() ?? 0, gid: process.getgid?.() ?? 0 };
  const asRoot = (program: string, ...args: string[]) => {
    const [first = program, ...rest] = process.getuid?.() === 0 ? [program, ...args] : ["sudo", "-n", program, ...args];
    execFileSync(first, rest, { stdio: ["ignore", "ignore", "pipe"] });
  };
  mkdirSync(path);
  asRoot("mount", "-t", "tmpfs", "-o", `size=${megabytes}m,mode=700,uid=${owner.uid},gid=${owner.gid}`, "tmpfs", path);
  return {
    path,
    resize: (size) => asRoot("mount", "-o", `remount,size=${size}m`, path),
    shrinkToContent: () => {
      const { blocks, bfree, bsize } = statfsSync(path);
      asRoot("mount", "-o", `remount,size=${(blocks - bfree) * bsize}`, path);
    },
    remove: () => asRoot("umount", path),
  };
}

/** A volume of its own where a directory is, with the same content. */
export function mountOver(path: string, megabytes = 400): SmallDisk {
  const before = `${path}.before`;
  renameSync(path, before);
  const disk = smallDisk(path, megabytes);
  execFileSync("cp", ["-a", `${before}/.`, path], { ...account });
  rmSync(before, { recursive: true });
  return disk;
}

/** Until nothing more can be written, not even a byte. */
export function fillDisk(path: string): void {
  mkdirSync(dirname(path), { recursive: true });
  const file = openSync(path, "w");
  try {
    for (let bytes = 1 << 20; bytes > 0;) {
      try {
        writeSync(file, Buffer.alloc(bytes));
      } catch (error) {
        if (!(error instanceof Error && "code" in error && error.code === "ENOSPC")) throw error;
        bytes >>= 1;
      }
    }
  } finally {
    closeSync(file);
  }
}
