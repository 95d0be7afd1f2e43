/** The options of `pg_replica uri`. */

export const addressNames = ["primary", "pooled", "read"] as const;
export type AddressName = (typeof addressNames)[number];

export const driverNames = [
  "libpq",
  "jdbc",
  "sqlalchemy",
  "django",
  "asyncpg",
  "rails",
  "node-postgres",
  "postgres.js",
] as const;
export type DriverName = (typeof driverNames)[number];

export interface UriOptions {
  readonly dbname: string;
  readonly user?: string | null;
  readonly driver?: DriverName;
  /** Without one, the URI lists the nodes themselves. */
  readonly address?: AddressName;
  /** Each is "host" or "host:port". By default, the proxies that the cluster knows. */
  readonly proxy?: readonly string[];
  /** In seconds; 0, the default, disables it. */
  readonly socketTimeout?: number;
  /** In seconds, for each host; 0 disables it. */
  readonly connectTimeout?: number;
  /** By default, what the cluster needs. */
  readonly sslmode?: string;
  /** A path on the client's machine. */
  readonly sslrootcert?: string;
  /** True if the nodes' certificates are known to name 127.0.0.1. This is not a flag. */
  readonly coversLoopback?: boolean;
}
