/** The memory that this process and its children may use, and whether the settings fit into it. */
import { type Finding, warning } from "../../control/values/findings.js";
import { parseBytes, type StartSettings } from "../config/start-settings.js";

const megabytes = (bytes: number) => `${Math.round(bytes / 2 ** 20)} MB`;

/** Such a server starts, and is killed once its buffers fill. A value for all nodes can do this to the smallest. */
export function checkMemoryLimit(values: StartSettings["values"], limitBytes: number): Finding[] {
  const wanted = parseBytes(values.get("shared_buffers") ?? "128MB", 8192);
  if (!(wanted > 0.8 * limitBytes)) return [];
  const problem = `shared_buffers is ${megabytes(wanted)}, but this node may use only ${megabytes(limitBytes)} of memory`;
  const fix = 'Give the node more memory, or reduce shared_buffers on it with "pg_replica config set --node".';
  return [warning("memory", "shared_buffers", problem, fix)];
}
