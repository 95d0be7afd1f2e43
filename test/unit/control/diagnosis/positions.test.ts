import assert from "node:assert/strict";
import { test } from "node:test";
import pc from "picocolors";
import { showCluster } from "../../../../src/cli/cluster-output.js";
import type { MemberView } from "../../../../src/control/view/node-view.js";
import { pageState } from "../../../../src/http/page-model.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const colors = pc.createColors(false);
const ahead = { lsn: "0/3000200", receiveLsn: "0/3000300", lagBytes: 0 };
const viewWith = (b: Partial<MemberView>, a: Partial<MemberView> = {}) =>
  primaryView({ members: [fakeMember(1, "a", a), fakeMember(2, "b", b), fakeMember(3, "c", { lsn: "0/3000100" })] });

test("list and the page show no standby ahead of its primary, and programs get the reported positions", () => {
  const view = viewWith(ahead);
  assert.deepEqual(
    pageState(view, false).members.map(({ lsn }) => lsn),
    ["0/3000148", "0/3000148", "0/3000100"],
  );
  assert.match(showCluster(view, { format: "pretty", colors }), /^\| b .* 0\/3000148 .* 0\/3000148 /m);
  const { lsn, receive_lsn } = JSON.parse(showCluster(view, { format: "json", colors })).members[1];
  assert.deepEqual([lsn, receive_lsn], ["0/3000200", "0/3000300"]);
});

test("a standby that may really be ahead keeps its position", () => {
  const views = [
    viewWith({ ...ahead, state: "in recovery" }),
    viewWith({ ...ahead, timeline: 2 }),
    viewWith(ahead, { role: "stopped", state: "unreachable" }),
  ];
  for (const view of views) assert.equal(pageState(view, false).members[1]?.lsn, "0/3000200");
});
