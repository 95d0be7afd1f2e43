/** The agent's access to its server's tables and to its record of differences. */

import { rm } from "node:fs/promises";
import * as v from "valibot";
import type { AgentHandle } from "../../../agent/environment.js";
import { readCheckedJson, writeCheckedJson } from "../../../storage/checked-json.js";
import { differencesFile } from "../../../storage/differences.js";
import type { ComparisonAccess } from "../agent/feature.js";
import { unnamed } from "../state/record.js";
import { read } from "./reader.js";
import { Sessions } from "./sessions.js";

const recordSchema = v.nullable(
  v.object({ subjects: v.array(v.object({ database: v.nullable(v.string()), table: v.nullable(v.string()) })) }),
);

export function comparisonAccess(config: AgentHandle["config"]): ComparisonAccess {
  const sessions = new Sessions(config);
  const file = differencesFile(config().stateDir);
  return {
    read: async (request) => (await sessions.whyNoLogin()) ?? read(sessions, request),
    // The file exists only if there is a difference, so a damaged file still counts as one.
    loadRecord: () =>
      readCheckedJson(file)
        .then((stored) => v.parse(recordSchema, stored)?.subjects ?? [])
        .catch(() => [unnamed]),
    saveRecord: (subjects) =>
      subjects.length === 0 ? rm(file, { force: true }) : writeCheckedJson(file, { subjects }),
  };
}
