/** The memory that this process and its children may use, and whether the settings fit into it. */
import { totalmem } from "node:os";
import { dirname, join } from "node:path";
import { type Finding, warning } from "../../control/api/findings.js";
import { readText } from "../../storage/limited-read.js";
import { parseBytes, type StartSettings } from "./settings.js";

/** Returns the machine's memory, or the lowest limit of this process's cgroup and its ancestors. */
export async function memoryLimit(root = "/", machineBytes = totalmem()): Promise<number> {
  const read = (path: string) => readText(join(root, path)).catch(() => "");
  const groups = await read("/proc/self/cgroup");
  const hierarchies = [
    { group: /^0::(.*)/m.exec(groups)?.[1], mount: "/sys/fs/cgroup", files: ["memory.max", "memory.high"] },
    { group: /^\d+:memory:(.*)/m.exec(groups)?.[1], mount: "/sys/fs/cgroup/memory", files: ["memory.limit_in_bytes"] },
  ];
  let lowest = machineBytes;
  for (const { group, mount, files } of hierarchies) {
    // A container may have its own group mounted as the root, while /proc still shows the path on the host.
    for (const path of group === undefined ? [] : withAncestors(join("/", group))) {
      for (const file of files) lowest = Math.min(lowest, Number(await read(join(mount, path, file))) || lowest);
    }
  }
  return lowest;
}

function withAncestors(path: string): string[] {
  return path === "/" ? [path] : [path, ...withAncestors(dirname(path))];
}

const megabytes = (bytes: number) => `${Math.round(bytes / 2 ** 20)} MB`;

/** Such a server starts, and is killed once its buffers fill. A value for all nodes can do this to the smallest. */
export function checkMemoryLimit(values: StartSettings["values"], limitBytes: number): Finding[] {
  const wanted = parseBytes(values.get("shared_buffers") ?? "128MB", 8192);
  if (!(wanted > 0.8 * limitBytes)) return [];
  const problem = `shared_buffers is ${megabytes(wanted)}, but this node may use only ${megabytes(limitBytes)} of memory`;
  const fix = 'Give the node more memory, or reduce shared_buffers on it with "pg_replica config set --node".';
  return [warning("memory", "shared_buffers", problem, fix)];
}
