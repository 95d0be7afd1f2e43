/** Where the simulated nodes are: their host names and sites, and the servers of the other cluster. */
import type { Member } from "../../../src/control/state/member.js";

export const remoteIds = [30, 31];
export const remoteDsn = `host=${remoteIds.map((id) => `n${id}`).join(",")}`;

/** The node that an address or a connection string names. */
export function hostOf(text: string): number {
  return Number(/\bn(\d+)/.exec(text)?.[1]) || -1;
}

/** Five nodes are 2 + 2 + 1. */
export function siteOf(id: number): string {
  return id === 5 ? "north" : id % 2 === 1 ? "east" : "west";
}

export function withSite<T extends Pick<Member, "tags">>(member: T, id: number): T {
  return { ...member, tags: { ...member.tags, site: siteOf(id) } };
}
