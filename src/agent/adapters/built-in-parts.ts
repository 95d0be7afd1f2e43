/** The parts of an agent that runs from the complete program: pg_replica.mjs or the standalone executable. */

import { openSync } from "node:fs";
import type { PageFile } from "../../http/page.js";
import type { Parts } from "./parts.js";
import { inChildProcess } from "./tasks/child.js";

/** Set by the bundle from src/page. */
const page = (globalThis as { PG_REPLICA_PAGE?: Readonly<Record<PageFile, string>> }).PG_REPLICA_PAGE;

const isStandalone = (globalThis as { PG_REPLICA_STANDALONE?: boolean }).PG_REPLICA_STANDALONE === true;

export const builtInParts: Parts = {
  page: page && (async (name) => page[name]),
  // The program stays open, so that tasks are of this agent's release after an upgrade has replaced it.
  tasks: inChildProcess(isStandalone ? null : openSync(process.argv[1] ?? "", "r")),
};
