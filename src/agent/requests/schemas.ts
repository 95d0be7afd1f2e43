/** Building blocks for the schemas of arguments and results. */
import * as v from "valibot";

export const noArgs = v.object({});

/** An optional argument that counts as absent if it is invalid. */
export function lenient<S extends v.GenericSchema>(schema: S) {
  return v.fallback(v.optional(schema), undefined);
}

export const flag = lenient(v.boolean());

/** An optional argument that callers send as `Input`. The handler checks it, in order to give an error of its own. */
export function checkedByHandler<Input>() {
  return v.optional(v.unknown() as v.GenericSchema<Input, unknown>);
}

/** For `namedMember` or `resolveTarget`, whose errors list the members. */
export const nodeArg = checkedByHandler<string | null>();

/** The node that the caller takes to be the primary. The command is refused if it no longer is. */
export const expectedPrimary = lenient(v.nullable(v.string()));

export const onlyNode = v.object({ node: nodeArg });

export const operationId = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

/** Identifies a request that a step of an operation makes; see `requireNoConflict`. */
export const stepArg = v.optional(
  v.object({ operation: operationId, index: v.pipe(v.number(), v.safeInteger(), v.minValue(0)) }),
);

/** The operating system user that the caller says it is, for display only. */
export const userArg = lenient(v.pipe(v.string(), v.regex(/^[^\p{C}\s]{1,64}$/u)));

/** The result of a command that only succeeds or fails. A later release may return more. */
export const noResult = v.unknown();

/** A result of type `T`, of which only an outline is checked. */
export function outline<T>(schema: v.GenericSchema): v.GenericSchema<T> {
  return schema as v.GenericSchema<T>;
}
