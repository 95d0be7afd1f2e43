// Leaves tests out when the runner repeats their file on a further PostgreSQL version.

/**
 * Wraps `test`, `scenario` or the like, for a test that does not depend on the server's version. It runs only on the
 * first of its file's versions, so no other test may need the state that it leaves.
 */
export function onOneVersion<Declare extends (...args: never[]) => unknown>(declare: Declare): Declare {
  return process.env.PG_REPLICA_TEST_IS_REPEAT === "true" ? ((() => {}) as Declare) : declare;
}
