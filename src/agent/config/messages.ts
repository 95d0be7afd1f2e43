/** The requests and replies of the configuration commands. */
import * as v from "valibot";
import type { Difference } from "../../control/config/diff.js";
import type { ConfigProfile } from "../../control/config/drift.js";
import type { NodeConfig } from "../../control/state/config.js";
import type { Validation } from "../../postgres/cluster-config/types.js";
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
  /** True if `document` is the result of a patch, so that it lacks the mode only on purpose. */
  is_patched: v.optional(v.boolean()),
  /** Refuse the change unless this is the current version. */
  base: v.nullish(version),
  dry_run: v.optional(v.boolean()),
});
export type ChangeRequest = v.InferOutput<typeof changeRequest>;

export const versionRequest = v.object({ version: v.nullish(version) });
export const validateRequest = v.object({ document: v.unknown(), node: v.string() });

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

export const validationSchema: v.GenericSchema<Validation> = v.object({
  isComplete: v.boolean(),
  objection: v.nullable(v.object({ cause: v.string(), entry: v.exactOptional(entry) })),
  warnings: texts,
});
export const parseValidation: (reply: unknown) => Validation = v.parser(validationSchema);

export const inheritedSchema: v.GenericSchema<NodeConfig | null> = v.nullable(
  v.object({ parameters: v.record(v.string(), v.string()), pg_hba: texts, pg_ident: texts }),
);
export const parseInherited: (reply: unknown) => NodeConfig | null = v.parser(inheritedSchema);

export const attemptSchema: v.GenericSchema<Attempt | null> = v.nullable(
  v.object({ version, error: v.nullable(v.string()), pendingRestart: texts, overridden: texts }),
);
export const parseAttempt: (reply: unknown) => Attempt | null = v.parser(attemptSchema);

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

export const profileSchema: v.GenericSchema<ConfigProfile> = v.object({
  parameters: v.nullable(v.record(v.string(), v.string())),
  exempt: texts,
  hba: v.array(rule),
  identDigest: v.string(),
});
export const parseProfile: (reply: unknown) => ConfigProfile = v.parser(profileSchema);
