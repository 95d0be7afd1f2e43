/** Gathers the view on which `doctor` bases its verdict. All I/O is injected. */

import { type Finding, factsOf } from "../../control/values/findings.js";
import type { MemberView, NodeView } from "../../control/view/node-view.js";

/** Has every member run its checks. The view is read again afterwards, because they can take seconds. */
export async function examine(
  readView: () => Promise<NodeView>,
  check: (node: string) => Promise<readonly Finding[]>,
): Promise<NodeView> {
  const { members } = await readView();
  const fresh = new Map(await Promise.all(members.map(async ({ id, name }) => [id, await check(name)] as const)));
  const view = await readView();
  return { ...view, members: view.members.map((member) => withFindings(member, fresh.get(member.id))) };
}

/** Replaces a member's findings with fresh ones. A node that could not be checked keeps its last results. */
export function withFindings(member: MemberView, fresh: readonly Finding[] | undefined): MemberView {
  if (fresh === undefined) return member;
  const facts = factsOf(fresh);
  if (!facts.isUnchecked) return { ...member, problem: null, findings: fresh, facts };
  return { ...member, problem: null, findings: [...(member.findings ?? []), ...fresh], facts: member.facts ?? {} };
}
