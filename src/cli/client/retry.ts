/** Repeats a request that has failed. */
import pRetry from "p-retry";

export interface RetryPolicy {
  readonly pauseMs: number;
  /** If given, the pause doubles after each attempt, up to this. */
  readonly longestPauseMs?: number;
  /** The last attempt begins this long after the first. The default is no limit. */
  readonly deadlineMs?: number;
  /** Whether another attempt may succeed. By default, every error is temporary. */
  readonly isTemporary?: (error: Error) => boolean;
  /** Called before each pause. */
  readonly onRetry?: (error: Error, isFirst: boolean) => void;
}

/** Rejects with the last attempt's error. A `TypeError` is a bug, and is never retried. */
export function retry<T>(attempt: () => Promise<T>, policy: RetryPolicy): Promise<T> {
  const { pauseMs, longestPauseMs = pauseMs, deadlineMs = Number.POSITIVE_INFINITY, isTemporary, onRetry } = policy;
  return pRetry(() => attempt(), {
    retries: Number.POSITIVE_INFINITY,
    minTimeout: pauseMs,
    maxTimeout: longestPauseMs,
    maxRetryTime: Math.max(0, deadlineMs),
    shouldRetry: ({ error, attemptNumber }) => {
      if (isTemporary?.(error) === false) return false;
      onRetry?.(error, attemptNumber === 1);
      return true;
    },
  });
}
