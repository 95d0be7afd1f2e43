/** The agent's access to its server's tables and to its record of differences. */

import * as v from "valibot";
import type { AgentHandle } from "../../../agent/environment.js";
import { readCheckedJson } from "../../../storage/checked-json.js";
import { differencesFile, saveDifferences } from "../../../storage/differences.js";
import type { ComparisonAccess } from "../agent/feature.js";
import { unnamed } from "../state/record.js";
import { read } from "./reader.js";
import { Sessions } from "./sessions.js";

const name = v.nullable(v.string());
const recordSchema = v.nullable(
  v.object({
    subjects: v.array(
      v.object({
        database: name,
        table: name,
        isDoubt: v.exactOptional(v.boolean()),
        oid: v.exactOptional(v.number()),
      }),
    ),
  }),
);

export function comparisonAccess(config: AgentHandle["config"]): ComparisonAccess {
  const sessions = new Sessions(config);
  const { stateDir } = config();
  return {
    read: (request) => read(sessions, request),
    // The file exists only if there is a difference, so a damaged file still counts as one.
    loadRecord: () =>
      readCheckedJson(differencesFile(stateDir))
        .then((stored) => v.parse(recordSchema, stored)?.subjects ?? [])
        .catch(() => [unnamed]),
    saveRecord: (subjects) => saveDifferences(stateDir, subjects),
  };
}
