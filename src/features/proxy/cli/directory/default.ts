/** These have a file of their own, because every command loads them. */
export const proxyDirectory = "/var/lib/pg_replica-proxy";
export const poolModes = ["transaction", "session"] as const;
