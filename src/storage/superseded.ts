/**
 * The file `superseded` records that force-quorum on another node replaced this node's cluster. A node with this file
 * never acts as a member of that cluster again.
 */

import { join } from "node:path";
import * as v from "valibot";
import { describeIssues } from "../control/errors.js";
import { readCheckedJson, writeCheckedJson } from "./checked-json.js";
import { corrupt } from "./errors.js";

const schema = v.object({ format: v.literal(1), why: v.string() });

/** Returns which node reported this and why, or null if the file does not exist. @throws StorageError */
export async function readSuperseded(dir: string): Promise<string | null> {
  const path = join(dir, "superseded");
  const value = await readCheckedJson(path);
  if (value === null) return null;
  const parsed = v.safeParse(schema, value);
  if (parsed.success) return parsed.output.why;
  throw corrupt(path, `it does not identify the cluster that superseded this node: ${describeIssues(parsed.issues)}`);
}

/** Durable when it resolves. @throws StorageError */
export async function writeSuperseded(dir: string, why: string): Promise<void> {
  await writeCheckedJson(join(dir, "superseded"), { format: 1, why });
}
