/** Checks a pooler's report on receipt. It comes from an application's host, and its text reaches SQL results and terminals. */

import * as v from "valibot";
import { checkedByHandler, flag, lenient } from "../../../agent/requests/schemas.js";
import { maxProblemLength, maxProblems } from "../state/route.js";

/** Far more than any cluster has. */
const maxNodes = 64;

/**
 * A controller quotes the errors of other programs, which can have several lines. So this replaces whatever a terminal would act on
 * or jsonb would reject, instead of refusing the report.
 */
const prose = v.pipe(
  v.string(),
  v.transform((text) => text.slice(0, maxProblemLength).replace(/[\p{Cc}\p{Cf}\p{Cs}\p{Zl}\p{Zp}]+/gu, " ")),
);
const word = v.pipe(v.string(), v.regex(/^[\w.:-]{1,253}$/));
const network = v.pipe(v.string(), v.regex(/^[\w.:%/-]{1,80}$/));
const port = v.pipe(v.number(), v.integer(), v.minValue(1), v.maxValue(65_535));

const problemSchema = v.object({
  level: v.picklist(["error", "warning", "unknown"]),
  /** Is only compared with the members' names. */
  successor: v.optional(v.string()),
  problem: prose,
  fix: prose,
});

const checkedSchema = v.object({
  id: v.number(),
  problems: v.pipe(
    v.array(problemSchema),
    v.transform((problems) => problems.slice(0, maxProblems)),
    v.readonly(),
  ),
  poolLimit: lenient(v.pipe(v.number(), v.safeInteger(), v.minValue(0))),
});

const addressesSchema = v.object({
  host: word,
  isLocal: v.boolean(),
  primaryPort: v.optional(port),
  readPort: v.optional(port),
  pooledPort: port,
  poolMode: word,
  pgbouncerVersion: v.optional(word),
});

const accessSchema = v.object({
  /** Its keys are only compared with the members' names. */
  sources: v.pipe(v.record(v.pipe(v.string(), v.maxLength(253)), network), v.maxEntries(maxNodes)),
  admit: v.pipe(v.array(network), v.readonly()),
  isLocal: v.boolean(),
  hasHaproxy: v.boolean(),
  filtersPool: v.boolean(),
});

/** A `PoolerReport`, and what the HTTP route knows about its request. That route has checked the name. */
export const pollSchema = v.object({
  digest: checkedByHandler<string>(),
  name: checkedByHandler<string>(),
  revision: lenient(v.string()),
  state: lenient(v.picklist(["serving", "drained", "down"])),
  usesLookup: flag,
  canCheck: flag,
  isReplaceable: flag,
  checked: lenient(checkedSchema),
  isTrial: flag,
  addresses: lenient(addressesSchema),
  access: lenient(accessSchema),
  /** True if the request came without TLS. */
  isPlain: flag,
  /** True if the request lacks a field that every supported release sends. */
  isTooOld: flag,
  /** Tells the pooler that its route still holds, without ending the poll. Returns false if the pooler has gone. */
  sayUnchanged: lenient(v.function()),
});
export type PoolerPoll = v.InferOutput<typeof pollSchema>;
