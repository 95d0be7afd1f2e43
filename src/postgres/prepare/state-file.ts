/** Reads one of the JSON files that `prepare` keeps. */

import * as v from "valibot";
import { readFileIfThere } from "../../storage/durable-file.js";
import { PrepareError } from "./errors.js";

/** Returns null if there is no such file. @throws PrepareError if it is invalid */
export function readStateFile<T>(path: string, schema: v.GenericSchema<unknown, T>, limit?: number): T | null {
  const text = readFileIfThere(path, limit);
  if (text === null) return null;
  let value: unknown;
  try {
    value = JSON.parse(text);
  } catch (error) {
    throw new PrepareError("PREPARE_BAD_PHASE", `${path} is not JSON: ${String(error)}`, { cause: error });
  }
  const result = v.safeParse(schema, value);
  if (result.success) return result.output;
  const issue = result.issues[0];
  throw new PrepareError("PREPARE_BAD_PHASE", `${path}: ${v.getDotPath(issue) ?? "content"}: ${issue.message}`);
}
