import assert from "node:assert/strict";
import { test } from "node:test";
import { siteLosses } from "../../../../src/control/diagnosis/site-loss.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

test("a tagged standby keeps a required second site writable only if it is in the set", () => {
  const members = ["east", "west", "north"].map((site, at) => {
    const member = fakeMember(at + 1, "abc".charAt(at));
    return { ...member, tags: { ...member.tags, site, nosync: at > 0 } };
  });
  const afterLosingNorth = (set: number[]) => {
    const policies = { quorum: { second_site: "required" } } as const;
    const view = primaryView({ members, policies, synchronous: "quorum", syncSet: { members: set, acks: 1 } });
    return siteLosses(view).find(({ site }) => site === "north")?.writes;
  };
  assert.equal(afterLosingNorth([1, 2, 3]), "continue");
  assert.equal(afterLosingNorth([1, 3]), "stop");
});
