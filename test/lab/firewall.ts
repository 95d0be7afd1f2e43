// The routing rules with which one host drops its packets to certain TCP ports. Pure.

/** The routing table whose only route leads nowhere. */
export const dropTable = 100;

/** One end of a TCP connection. */
export interface Endpoint {
  readonly address: string;
  readonly port: number;
}

export interface Connection {
  readonly localPort: number;
  readonly remote: Endpoint;
}

/**
 * Returns arguments for `ip rule`. The kernel tries the lowest preference first, so a connection that one block spares is
 * still subject to any block that spares none.
 * @param spared the host's connections, if established ones are to keep working
 */
export function dropRules({ address, port }: Endpoint, spared: readonly Connection[] | null): string[] {
  const match = `to ${address} ipproto tcp dport ${port}`;
  if (spared === null) return [`pref 10 ${match} table ${dropTable}`];
  return [
    ...spared
      .filter(({ remote }) => remote.address === address && remote.port === port)
      .map(({ localPort }) => `pref 20 ${match} sport ${localPort} table main`),
    `pref 30 ${match} table ${dropTable}`,
  ];
}

/** Returns arguments for `ip rule` that drop what the host sends on one connection. */
export function forgetRule({ localPort, remote }: Connection): string {
  return `pref 10 to ${remote.address} ipproto tcp sport ${localPort} dport ${remote.port} table ${dropTable}`;
}

/** Parses the established connections out of /proc/net/tcp, as a little-endian machine writes it. */
export function establishedIn(table: string): Connection[] {
  const hex = (digits = "") => Number.parseInt(digits, 16);
  return [...table.matchAll(/^ *\d+: \w{8}:(\w{4}) (\w{8}):(\w{4}) 01 /gm)].map(
    ([, localPort, address = "", port]) => ({
      localPort: hex(localPort),
      remote: { address: Buffer.from(address, "hex").reverse().join("."), port: hex(port) },
    }),
  );
}
