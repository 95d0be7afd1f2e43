/**
 * Where the state files that can hold a secret are kept. Any role with REPLICATION can take a base backup, which has
 * everything in the data directory except for names that begin with pgsql_tmp.
 */

/** In the state directory. Despite the prefix, nothing in it is temporary. */
export const secretsDirectory = "pgsql_tmp.keep";

/** The subdirectory in which force-quorum keeps the old state. */
export const formerStateName = "before-force-quorum";
