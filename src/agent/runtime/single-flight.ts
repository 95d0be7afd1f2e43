/**
 * Wraps recurring file I/O so that a call is skipped while the previous one is pending. On a stalled volume, each call
 * would otherwise occupy another thread of the pool that the Raft log and name resolution also use.
 *
 * @param work must handle its own errors
 */
export function singleFlight(work: () => Promise<void>): () => void {
  let isPending = false;
  return () => {
    if (isPending) return;
    isPending = true;
    void work().finally(() => {
      isPending = false;
    });
  };
}
