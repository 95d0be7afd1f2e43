/** The default of `pg_replica.failover_delay`, which the loss of a silent host costs beyond the lease. */
export const failoverDelayMs = 4000;
