/** The result of a function that cannot give its answer, for a cause that the caller expects and handles. */
import { describeError } from "../errors.js";

export interface Unable {
  readonly kind: "unable";
  /** A clause that can follow a colon in a message. */
  readonly why: string;
}

export function unable(why: string): Unable {
  return { kind: "unable", why };
}

/** For `catch`. */
export function unableBecause(error: unknown): Unable {
  return unable(describeError(error));
}

export function isUnable(result: unknown): result is Unable {
  return typeof result === "object" && result !== null && "kind" in result && result.kind === "unable";
}
