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
