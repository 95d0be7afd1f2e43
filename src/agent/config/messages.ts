/** The requests and replies of the configuration commands. */
import * as v from "valibot";
import type { Difference } from "../../control/config/diff.js";
import type { ConfigProfile } from "../../control/config/drift.js";
import type { Validation } from "../../postgres/cluster-config/types.js";
import { CommandError } from "../errors.js";
import type { Attempt } from "./applier.js";

const texts = v.array(v.string());
const optionalText = v.optional(v.string());
const version = v.pipe(v.number(), v.safeInteger(), v.minValue(0));

/** Exactly one of the first four fields is present. */
export const changeRequest = v.strictObject({
  document: v.optional(v.unknown()),
  patch: v.optional(v.unknown()),
  allow: v.optional(
    v.strictObject({
      network: v.string(),
      user: optionalText,
      database: optionalText,
      method: optionalText,
      ssl: v.optional(v.boolean()),
    }),
  ),
  /** Null for the previous version. */
  rollback: v.nullish(version),
  /** Refuse the change unless this is the current version. */
  base: v.nullish(version),
  dry_run: v.optional(v.boolean()),
});
export type ChangeRequest = v.InferOutput<typeof changeRequest>;

export const versionRequest = v.object({ version: v.nullish(version) });
export const validateRequest = v.object({ document: v.unknown(), node: v.string() });

export function parseRequest<T extends v.GenericSchema>(schema: T, args: unknown): v.InferOutput<T> {
  const result = v.safeParse(schema, args);
  if (result.success) return result.output;
  throw new CommandError("bad-request", `invalid argument "${v.getDotPath(result.issues[0])}"`, "", "22023");
}

export interface NodeResult {
  readonly node: string;
  /** A node that is "pending" applies the change as soon as it can. */
  readonly state: "applied" | "pending" | "failed";
  readonly pending_restart: readonly string[];
  readonly error: string | null;
}

/** The public result of a change, as SQL and `--format json` show it. */
export interface ChangeResult {
  /** In a dry run, whether anything would change. */
  readonly changed: boolean;
  /** The current version, after the change unless this is a dry run. */
  readonly version: number;
  readonly differences: readonly Difference[];
  readonly warnings: readonly string[];
  readonly nodes: readonly NodeResult[];
}

const entry = v.tuple([v.picklist(["parameters", "pg_hba", "pg_ident"]), v.union([v.string(), v.number()])]);

export const parseValidation: (reply: unknown) => Validation = v.parser(
  v.object({
    isComplete: v.boolean(),
    objection: v.nullable(v.object({ cause: v.string(), entry: v.exactOptional(entry) })),
    warnings: texts,
  }),
);

export const parseAttempt: (reply: unknown) => Attempt | null = v.parser(
  v.nullable(v.object({ version, error: v.nullable(v.string()), pendingRestart: texts, overridden: texts })),
);

const rule = v.object({
  line: v.number(),
  type: v.string(),
  databases: texts,
  users: texts,
  address: v.string(),
  method: v.string(),
  options: texts,
  isOwn: v.boolean(),
});

export const parseProfile: (reply: unknown) => ConfigProfile = v.parser(
  v.object({
    parameters: v.nullable(v.record(v.string(), v.string())),
    exempt: texts,
    hba: v.array(rule),
    identDigest: v.string(),
  }),
);
