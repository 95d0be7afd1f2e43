/**
 * The rules from which the allow list in `anonymous` is written. A table of `Rules` has one rule for each field of a type, so a
 * new field does not compile until it has been classified. A field that the table lacks at run time is left out.
 */

type Scalar = string | number | boolean;

/** Each rule returns what an anonymous reader gets. It is not called for null or an absent field. */
export type Rules<T> = { readonly [Field in keyof T]-?: (value: NonNullable<T[Field]>, owner: T) => T[Field] };

/** For a value that is known to be harmless. It accepts no object, because an object can gain fields. */
export function shown<T extends Scalar | readonly Scalar[]>(value: T): T {
  return value;
}

/** For an optional field. A required one needs a replacement instead. */
export function hidden(): undefined {
  return undefined;
}

/** For a value that the diagnosis needs, and that no response may contain. */
export function unprinted<T>(value: T): T {
  return value;
}

export function fields<T extends object>(rules: Rules<T>): (value: T) => T {
  const entries = Object.entries(rules) as Array<[keyof T, (value: unknown, owner: T) => T[keyof T]]>;
  return (owner) => {
    const allowed: Partial<T> = {};
    for (const [field, rule] of entries) {
      const value = owner[field];
      const result = value === undefined || value === null ? value : rule(value, owner);
      if (result !== undefined) allowed[field] = result;
    }
    return allowed as T;
  };
}

export function each<T extends object>(rules: Rules<T>): (values: readonly T[]) => readonly T[] {
  const rule = fields(rules);
  return (values) => values.map(rule);
}

/** Applies the rule once to each value. For the long lists of the replicated state, which never change in place. */
export function cached<T extends object>(rule: (value: T) => T): (value: T) => T {
  const results = new WeakMap<T, T>();
  return (value) => {
    const result = results.get(value) ?? rule(value);
    results.set(value, result);
    return result;
  };
}

/** The type of an optional field's value, and of a list's items. */
export type Field<T, Name extends keyof T> = NonNullable<T[Name]>;
export type Item<T, Name extends keyof T> = Field<T, Name> extends ReadonlyArray<infer Element> ? Element : never;
