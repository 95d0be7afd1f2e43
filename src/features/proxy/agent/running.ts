/** The part of the feature that an agent loads at first use. */

import type { FeatureCode } from "../../../agent/features.js";
import type { NodeWithServer } from "./commands.js";
import { admitPooler, hasPoolerLookup, pooler, poolerLookups, revokePooler } from "./commands.js";
import { LookupGrants } from "./grants.js";
import { Lockouts } from "./lockouts.js";
import { OwnNode } from "./own-node.js";
import { Poolers } from "./poolers.js";
import type { TrustOffer } from "./trust-offer.js";

const commands = { pooler, admitPooler, revokePooler, hasPoolerLookup, poolerLookups };
type OwnCommands = typeof commands;

declare module "../../../agent/api/table.js" {
  interface Commands extends OwnCommands {}
}

declare module "../../../agent/features.js" {
  interface Running<Node> {
    poolersByKey?(): Record<string, string[]>;
  }
}

export const code: FeatureCode<NodeWithServer & { readonly poolers: Poolers; readonly offer: TrustOffer }> = {
  commands,
  async start(member) {
    const poolerRoles = await member.access.poolerRoles?.();
    const server = { inspect: member.server.inspect, ...(poolerRoles && { poolerRoles }) };
    const grants = new LookupGrants(member, poolerRoles);
    const sources = await member.access.routeSources?.();
    const { clock, isServerUp } = member;
    const proxies = () => poolers.roster.seenFrom(member.selfName);
    const proxySources = () => proxies().map(({ source }) => source);
    const view = () => member.view();
    const ownNode = sources && new OwnNode({ clock, sources, isServerUp, proxySources, view });
    const ownNodePart = member.part("the proxies' access rules and read address");
    const poolers: Poolers = new Poolers({ ...member, server, view, ownNode, ownNodePart });
    const predict = member.access.predictLockouts;
    const lockouts = sources && predict && new Lockouts({ clock, sources, predict, isServerUp, proxies });
    return {
      node: { server, poolers, offer: poolers.offer },
      drain: poolers,
      wakeClients: () => poolers.wake(),
      poll: () => poolers.notify(),
      beforeGossip() {
        poolers.notify();
        if (poolers.isServing) void grants.poll();
        lockouts?.poll();
      },
      async check() {
        await Promise.all([poolers.check(), lockouts?.check()]);
      },
      reviewRules: async (before, after) => (await lockouts?.review(before, after)) ?? [],
      findings: () => [
        ...poolers.findings,
        ...(lockouts?.findings ?? []),
        ...(poolers.isServing ? grants.findings : []),
      ],
      poolersByKey: () => poolers.byKey(),
      view() {
        const connected = poolers.connected();
        const proxies = poolers.roster.proxies();
        const plainPoolers = poolers.roster.connected().flatMap(({ name, report }) => (report.isPlain ? name : []));
        return {
          ...(connected.length > 0 && { poolers: connected }),
          ...(plainPoolers.length > 0 && { plainPoolers }),
          ...(proxies.length > 0 && { proxies }),
        };
      },
    };
  },
};
