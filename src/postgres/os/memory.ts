/** The memory that this process and its children may use. */
import { totalmem } from "node:os";
import { dirname, join } from "node:path";
import { readKernelFile } from "../../storage/limited-read.js";

/** Returns the machine's memory, or the lowest limit of this process's cgroup and its ancestors. */
export function memoryLimit(root = "/", machineBytes = totalmem()): number {
  const read = (path: string) => readKernelFile(join(root, path));
  const groups = read("/proc/self/cgroup");
  const hierarchies = [
    { group: /^0::(.*)/m.exec(groups)?.[1], mount: "/sys/fs/cgroup", files: ["memory.max", "memory.high"] },
    { group: /^\d+:memory:(.*)/m.exec(groups)?.[1], mount: "/sys/fs/cgroup/memory", files: ["memory.limit_in_bytes"] },
  ];
  let lowest = machineBytes;
  for (const { group, mount, files } of hierarchies) {
    // A container may have its own group mounted as the root, while /proc still shows the path on the host.
    for (const path of group === undefined ? [] : withAncestors(join("/", group))) {
      for (const file of files) lowest = Math.min(lowest, Number(read(join(mount, path, file))) || lowest);
    }
  }
  return lowest;
}

function withAncestors(path: string): string[] {
  return path === "/" ? [path] : [path, ...withAncestors(dirname(path))];
}
