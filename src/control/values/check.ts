/** Strict validators for log and snapshot data. Each returns the value or throws {@link Mismatch}. */
export class Mismatch extends Error {
  constructor(path: string, expected: string) {
    super(`${path === "" ? "value" : path}: expected ${expected}`);
    this.name = "Mismatch";
  }
}

export type Check<T> = (value: unknown, path: string) => T;

/** Longest text that a command may carry, in UTF-16 units; connection strings and sentences stay far below. */
const maxTextLength = 16_384;

export const boolean: Check<boolean> = (value, path) => {
  if (typeof value !== "boolean") throw new Mismatch(path, "true or false");
  return value;
};

export const text: Check<string> = (value, path) => {
  if (typeof value !== "string" || value.length > maxTextLength) {
    throw new Mismatch(path, `a string of at most ${maxTextLength} characters`);
  }
  return value;
};

export const name: Check<string> = (value, path) => {
  if (text(value, path) === "") throw new Mismatch(path, "a non-empty string");
  return value as string;
};

export function integer(minimum: number): Check<number> {
  return (value, path) => {
    if (typeof value !== "number" || !Number.isSafeInteger(value) || value < minimum) {
      throw new Mismatch(path, `an integer of at least ${minimum}`);
    }
    return value;
  };
}

/** A number of milliseconds; fractions are allowed, since some clocks give them. */
export const millis: Check<number> = (value, path) => {
  if (typeof value !== "number" || !Number.isFinite(value) || value < 0) throw new Mismatch(path, "milliseconds >= 0");
  return value;
};

export function oneOf<const T extends string | number>(...allowed: readonly T[]): Check<T> {
  return (value, path) => {
    if (!allowed.includes(value as T)) throw new Mismatch(path, `one of ${allowed.join(", ")}`);
    return value as T;
  };
}

/** Narrows a check. `expected` describes the values that meet the condition. */
export function where<T>(check: Check<T>, condition: (value: T) => boolean, expected: string): Check<T> {
  return (value, path) => {
    const checked = check(value, path);
    if (!condition(checked)) throw new Mismatch(path, expected);
    return checked;
  };
}

export function lazy<T>(check: () => Check<T>): Check<T> {
  return (value, path) => check()(value, path);
}

export function nullable<T>(check: Check<T>): Check<T | null> {
  return (value, path) => (value === null ? null : check(value, path));
}

export function optional<T>(check: Check<T>): Check<T | undefined> {
  return (value, path) => (value === undefined ? undefined : check(value, path));
}

/** A field that an earlier version did not write. */
export function orElse<T>(check: Check<T>, fallback: T): Check<T> {
  return (value, path) => (value === undefined ? fallback : check(value, path));
}

export function list<T>(check: Check<T>): Check<readonly T[]> {
  return (value, path) => {
    if (!Array.isArray(value)) throw new Mismatch(path, "a list");
    return value.map((item, at) => check(item, `${path}[${at}]`));
  };
}

/** Any keys, rebuilt in sorted order. */
export function record<T>(check: Check<T>): Check<Readonly<Record<string, T>>> {
  return (value, path) => {
    if (typeof value !== "object" || value === null || Array.isArray(value)) throw new Mismatch(path, "an object");
    const entries = Object.entries(value).sort(([a], [b]) => (a < b ? -1 : 1));
    return Object.fromEntries(entries.map(([key, item]) => [key, check(item, join(path, key))]));
  };
}

export type Shape<T> = { readonly [K in keyof T]-?: Check<T[K]> };

/**
 * Accepts exactly these fields and rebuilds them in the shape's order, so that equal values encode identically on every
 * node.
 */
export function object<T extends object>(shape: Shape<T>): Check<T> {
  const checks = Object.entries(shape) as Array<[string, Check<unknown>]>;
  return (value, path) => {
    if (typeof value !== "object" || value === null || Array.isArray(value)) throw new Mismatch(path, "an object");
    const given = value as Record<string, unknown>;
    for (const key of Object.keys(given)) {
      if (!Object.hasOwn(shape, key)) throw new Mismatch(join(path, key), "no such field");
    }
    const result: Record<string, unknown> = {};
    for (const [key, check] of checks) {
      const field = check(Object.hasOwn(given, key) ? given[key] : undefined, join(path, key));
      if (field !== undefined) result[key] = field;
    }
    return result as T;
  };
}

/** A union discriminated by the string field `tag`. */
export function tagged<T extends object>(tag: string, variants: Readonly<Record<string, Check<T>>>): Check<T> {
  return (value, path) => {
    const kind = typeof value === "object" && value !== null ? (value as Record<string, unknown>)[tag] : undefined;
    const variant = typeof kind === "string" && Object.hasOwn(variants, kind) ? variants[kind] : undefined;
    if (variant === undefined) throw new Mismatch(join(path, tag), `one of ${Object.keys(variants).join(", ")}`);
    return variant(value, path);
  };
}

function join(path: string, key: string): string {
  return path === "" ? key : `${path}.${key}`;
}

const longestJson = 65_536;

/** An object of any JSON values, rebuilt with sorted keys at every level. */
export const jsonObject: Check<Readonly<Record<string, unknown>>> = (value, path) => {
  const checked = record(json(8))(value, path);
  if (JSON.stringify(checked).length > longestJson) throw new Mismatch(path, `at most ${longestJson} characters`);
  return checked;
};

function json(levels: number): Check<unknown> {
  return (value, path) => {
    if (value === null || typeof value === "boolean" || typeof value === "string" || Number.isFinite(value))
      return value;
    if (levels === 0) throw new Mismatch(path, "a string, a number, true, false or null");
    return (Array.isArray(value) ? list : record)(json(levels - 1))(value, path);
  };
}
