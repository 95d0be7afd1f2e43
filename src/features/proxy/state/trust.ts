/** How a proxy recognizes its cluster. See docs/internals/proxies.md. */

export interface ClusterTrust {
  /** The CAs with which the members verify one another, as PEM text. */
  readonly ca: string;
  /** The members' names, which their certificates contain. */
  readonly members: readonly string[];
  /** True if these CAs have issued the certificates of the PostgreSQL servers too. */
  readonly coversServers: boolean;
}

export function isSameTrust(a: ClusterTrust | undefined, b: ClusterTrust | undefined): boolean {
  return a?.ca === b?.ca && a?.members.join() === b?.members.join() && a?.coversServers === b?.coversServers;
}
