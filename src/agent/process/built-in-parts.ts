/** The parts of an agent that runs from the complete program: pg_replica.mjs or the standalone executable. */
import type { PageFile } from "../../http/page.js";
import type { Parts } from "./parts.js";
import { inThisProcess } from "./tasks/inline.js";

/** Set by the bundle from src/page. */
const page = (globalThis as { PG_REPLICA_PAGE?: Readonly<Record<PageFile, string>> }).PG_REPLICA_PAGE;

export const builtInParts: Parts = {
  page: page && (async (name) => page[name]),
  tasks: inThisProcess(async () => (await import("./tasks/table.js")).loadTasks()),
};
