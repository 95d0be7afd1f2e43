import assert from "node:assert/strict";
import { test } from "node:test";
import { whySetIsIncomplete } from "../../../../src/control/view/copies.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const members = [fakeMember(1, "a"), fakeMember(2, "b")];

test("a new standby is awaited until it is in the settled synchronous set, if there is to be one", () => {
  const why = (more: object) => whySetIsIncomplete(primaryView({ members, ...more }), ["b"]);
  assert.match(why({ syncSet: { members: [1], acks: 0 } }) ?? "", /b is not in the synchronous set/);
  assert.match(why({ syncSet: { members: [1, 2], acks: 0, isChanging: true } }) ?? "", /changing/);
  assert.equal(why({ syncSet: { members: [1, 2], acks: 1 } }), null);
  assert.equal(why({ synchronous: "async" }), null);
  assert.equal(why({ awaitsQuorumMode: true, standbyCluster: {} }), null);
});

test("under a second-site rule, only a standby of another site is awaited", () => {
  const inSite = (id: number, name: string, site: string) =>
    fakeMember(id, name, { tags: { ...fakeMember(id, name).tags, site } });
  const view = primaryView({
    members: [inSite(1, "a", "east"), inSite(2, "b", "east"), inSite(3, "c", "west"), inSite(4, "d", "west")],
    policies: { quorum: { second_site: "preferred" } },
    syncSet: { members: [1, 3], acks: 1 },
  });
  assert.equal(whySetIsIncomplete(view, ["b", "c"]), null);
  assert.match(whySetIsIncomplete(view, ["d"]) ?? "", /d is not in the synchronous set/);
});
