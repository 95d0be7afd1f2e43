// Tells the test runner how long clusters took to start and stop. A file reaches it from child processes too.
import { appendFileSync } from "node:fs";

export async function countAsSetUp(work: () => Promise<void>): Promise<void> {
  const startedMs = performance.now();
  try {
    await work();
  } finally {
    const file = process.env.PG_REPLICA_TEST_SET_UP_TIMES;
    if (file !== undefined) appendFileSync(file, `${(performance.now() - startedMs) / 1000}\n`);
  }
}
