/** The sections of docs/reference/performance.md about what an application sees on each route, and what the proxy costs. */
import { costTable, errorTable, type RoutesResult } from "../routes/result.js";
import { describeRun, type Kept, table } from "./parts.js";

export function routesSection(kept: Kept<RoutesResult>): string {
  const { rounds, patroni } = kept.result;
  const count = rounds.filter(({ route, event }) => route === rounds[0]?.route && event === rounds[0].event).length;
  return `## What clients see

A connected libpq application commits every 10 ms, sets no timeout of its own, and reconnects 50 ms after an error. Each route leads to
three nodes with default settings. A cell has the errors in one round, including failed attempts to connect, over
${count} rounds. [Failover under load](#failover-under-load) shows how long the writes stop.

${table(errorTable(kept.result))}

- The local proxy is the primary address on the application's own host, with a URL that has one host and no parameters.
- The remote proxies run on the nodes' machines, and the application has the output of \`pg_replica uri --address primary\`. **The lost standby's
  machine is the one whose proxy is in use.** The loss of the primary's machine has the same effect if the proxy in use is there.
- Multi-host libpq has the output of \`pg_replica uri\`. The [virtual IP hook](hooks.md#virtual-ip-address) advertises its address with \`arping\`.${
    patroni === null
      ? ""
      : `\n- Patroni ${patroni.replace(/^patroni /, "")} has the \`haproxy.cfg\` that comes with it. HAProxy runs on the application's host, so it is never lost.`
  }

A crash is a killed postmaster. A lost machine sends nothing more, so an application that hangs waits until TCP gives up. On Linux, that takes about
15 minutes if the machine had not received the last statement, and otherwise depends on the keepalive settings.

${describeRun(kept)}`;
}

export function proxySection(kept: Kept<RoutesResult>): string {
  return `## The cost of the proxy

Each query and each result passes through HAProxy, which spends most of its time in the kernel. The table compares the primary address with a direct connection to the same server.

${table(costTable(kept.result))}

The added time is that of a single client with \`pgbench -S -M prepared\`. The shortest reads are the same queries from 4 clients, which is
the worst case for a proxy. Their throughput is relative to that of the direct connection. Both run without TLS, and each figure is the median of ${kept.result.throughput[0]?.ratios.length} pairs of runs.

The clients, the proxy and three nodes share the processors, and there is no network delay. Where the server has a machine of its own, the proxy
takes no CPU time from it, and the added time is a smaller part of each round trip.

${describeRun(kept)}`;
}
