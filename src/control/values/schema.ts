/**
 * The valibot schemas from which those of log entries and snapshots are built. They accept no unknown field, and put the fields in
 * a fixed order, so that equal values encode identically on every node. Reordering the fields of a schema changes its encoding.
 */
import * as v from "valibot";

export type Schema<T> = v.GenericSchema<unknown, T>;
export type Infer<S extends v.GenericSchema> = v.InferOutput<S>;
export type Fields<E extends v.ObjectEntries> = Readonly<Infer<v.ObjectSchema<E, undefined>>>;

/** The longest text that a command may carry, in UTF-16 units. Connection strings and sentences stay far below. */
const maxTextLength = 16_384;

export const text = v.pipe(v.string(), v.maxLength(maxTextLength, `at most ${maxTextLength} characters`));
/** For messages, which do not enter the log. */
export const longText = v.pipe(v.string(), v.maxLength(65_536));
export const name = v.pipe(text, v.nonEmpty("a non-empty string"));

export function integer(minimum: number): Schema<number> {
  const expected = `an integer of at least ${minimum}`;
  return v.pipe(v.number(expected), v.safeInteger(expected), v.minValue(minimum, expected));
}

export const counter = integer(0);
export const nodeId = integer(1);
/** Fractions are allowed, because some clocks give them. */
export const millis = v.pipe(v.number(), v.finite("milliseconds"), v.minValue(0));
export const lsn = matching(/^[0-9A-Fa-f]{1,8}\/[0-9A-Fa-f]{1,8}$/, 'a WAL position such as "0/3000148"');
export const token = object({ term: counter, index: counter });

export function matching(pattern: RegExp, expected: string): Schema<string> {
  return v.pipe(v.string(expected), v.regex(pattern, expected));
}

/** Also tolerates a field that is set to undefined, which JSON omits. */
export const optional = v.optional as unknown as typeof v.exactOptional;

export function object<const E extends v.ObjectEntries>(entries: E) {
  return v.strictObject(entries) as unknown as Schema<Fields<E>> & { readonly entries: E };
}

/** An object in a message. Unknown fields are dropped, so that a later release can add some. */
export const openObject = v.object as unknown as typeof object;

export function list<T>(item: Schema<T>): Schema<readonly T[]> {
  return v.array(item);
}

/** Any keys, in sorted order. Unlike `v.record`, this keeps a key such as "constructor", which is a valid name. */
export function record<T>(item: Schema<T>): Schema<Readonly<Record<string, T>>> {
  return v.pipe(
    v.custom<object>((value) => typeof value === "object" && value !== null && !Array.isArray(value), "an object"),
    v.transform((value) => new Map(Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1)))),
    v.map(v.string(), item),
    v.transform((items) => Object.fromEntries(items)),
  );
}

type Tag = { readonly literal: unknown } | { readonly options: readonly unknown[] };

/** A union whose field `key` tells the cases apart. It looks the case up, whereas `v.variant` builds an error for each that it passes. */
export function variant<K extends string, const O extends ReadonlyArray<v.GenericSchema & { entries: Record<K, Tag> }>>(
  key: K,
  cases: O,
): Schema<Infer<O[number]>> {
  const tagsOf = (tag: Tag) => ("literal" in tag ? [tag.literal] : tag.options);
  const byTag = new Map(cases.flatMap((one) => tagsOf(one.entries[key]).map((tag) => [tag, one])));
  const unknown = v.object({ [key]: v.never(`one of ${[...byTag.keys()].join(", ")}`) });
  return v.lazy((value) => byTag.get((value as Record<K, unknown> | null)?.[key]) ?? unknown);
}

const longestJson = 65_536;

function json(levels: number): Schema<unknown> {
  const plain = v.union([v.null(), v.boolean(), v.string(), v.pipe(v.number(), v.finite())]);
  if (levels === 0) return plain;
  const inner = json(levels - 1);
  return v.union([plain, list(inner), record(inner)], "a JSON value that is not nested too deeply");
}

/** An object of any JSON values, with sorted keys at every level. */
export const jsonObject = v.pipe(
  record(json(8)),
  v.check((value) => JSON.stringify(value).length <= longestJson, `at most ${longestJson} characters`),
);

export class Mismatch extends Error {
  override readonly name = "Mismatch";
}

/** Valibot's own messages would quote the value, which can be a secret. */
const config: v.Config<v.BaseIssue<unknown>> = {
  abortEarly: true,
  message: ({ expected, path }) => {
    if (path?.[0].origin === "key") return expected === "never" ? "no such field" : "a value";
    return expected ?? "another value";
  },
};

/** @throws Mismatch that names the first invalid field, below `root`, and says what was expected there */
export function parse<T>(schema: Schema<T>, value: unknown, root = ""): T {
  const result = v.safeParse(schema, value, config);
  if (result.success) return result.output;
  const [issue] = result.issues;
  const path = [root, v.getDotPath(issue)].filter(Boolean).join(".");
  throw new Mismatch(`${path || "value"}: expected ${issue.message}`);
}
