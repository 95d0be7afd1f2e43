/** Tests the addresses that `proxy setup` and `uri` print for this host's proxies. */
import { isLocalAddress } from "../../../postgres/checks/startup.js";
import type { PoolerProblem } from "../state/route.js";
import { ping } from "./ping.js";
import { ownHosts, type ProxySettings } from "./proxy-settings.js";

/**
 * HAProxy passes the ping on, so the primary address answers only if the server behind it does. Never rejects.
 * @param fix the remedy if the host still has its addresses
 */
export async function checkOwnAddresses(settings: ProxySettings, fix: string): Promise<PoolerProblem[]> {
  const { address, isOwnAddress, primaryPort, pooledPort } = settings;
  // An address that was never this host's own may lead here through NAT, and not from the inside.
  const options = [
    ...ownHosts(settings).map((host) => ({ option: "--bind", host })),
    ...(address !== undefined && isOwnAddress ? [{ option: "--address", host: address }] : []),
  ];
  const tests = options.flatMap(({ option, host }) =>
    Object.entries({ primary: primaryPort, pooled: pooledPort }).map(async ([kind, port]): Promise<PoolerProblem[]> => {
      // HAProxy admits loopback, but the rules may not cover this host's other addresses.
      if ((await ping({ host, port }, host.includes(":") ? "::1" : "127.0.0.1")) === "accepting") return [];
      const problem = `accepts no connection on its ${kind} address, port ${port} of ${host}`;
      if (await isLocalAddress(host)) return [{ level: "error", problem, fix }];
      const move = `Run "pg_replica proxy setup ${option} NEW_ADDRESS" on its host.`;
      return [{ level: "error", problem: `${problem}, which its host no longer has`, fix: move }];
    }),
  );
  return (await Promise.all(tests)).flat().slice(0, 1);
}
