/** As `Promise.all`, but a failure leaves nothing running, and the error does not depend on which work ends first. */
export async function allInOrder<T extends readonly unknown[] | []>(work: T) {
  for (const outcome of await Promise.allSettled<readonly unknown[]>(work))
    if (outcome.status === "rejected") throw outcome.reason;
  return Promise.all(work);
}
