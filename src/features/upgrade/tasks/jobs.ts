/** Works on `jobs` items at a time, in order. After a failure, it begins no further item, and waits for those that have begun. */
export async function inJobs<T>(
  items: Iterable<T>,
  jobs: number,
  work: (item: T, job: number) => Promise<void>,
): Promise<void> {
  const queue = Iterator.from(items);
  const errors: unknown[] = [];
  const drain = async (job: number) => {
    for (const item of queue) {
      if (errors.length > 0) return;
      await work(item, job);
    }
  };
  await Promise.all(Array.from({ length: jobs }, (_, job) => drain(job).catch((error: unknown) => errors.push(error))));
  if (errors.length > 0) throw errors[0];
}
