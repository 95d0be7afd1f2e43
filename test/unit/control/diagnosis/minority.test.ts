import assert from "node:assert/strict";
import { test } from "node:test";
import picocolors from "picocolors";
import { showCluster } from "../../../../src/cli/cluster-output.js";
import { describeWritesInMinority } from "../../../../src/control/diagnosis/minority.js";
import type { MemberView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

const fenced = { role: "stopped", state: "running" } as const;
const silent = { role: "stopped", state: "unreachable", lastSeenMs: 9000 } as const;
const viewOf = (...members: Array<Partial<MemberView>>) =>
  primaryView({ quorum: false, members: members.map((member, at) => fakeMember(at + 1, "abcd"[at] ?? "", member)) });
const writes = (...members: Array<Partial<MemberView>>) => describeWritesInMinority(viewOf(...members));

test("a node that is cut off says where writes are refused, and on what the rest depends", () => {
  assert.equal(
    writes(fenced, silent, silent),
    "Writes are refused on a: a cannot reach a majority of the members. They continue only if b or c is the primary of a majority elsewhere.",
  );
});

test("writes are known to have stopped if the silent members can have no primary", () => {
  const witness = { ...silent, role: "witness" } as const;
  assert.match(writes(fenced, silent), /^No node accepts writes/);
  assert.match(writes(fenced, witness, witness), /^No node accepts writes/);
  assert.match(writes(fenced, { unheard: [3, 4] }, silent, silent), /^No node accepts writes/);
  assert.match(writes(fenced, {}, silent, silent), /^Writes are refused on a and b: /, "b still hears the others");
});

test("a primary whose lease has not run out is not said to refuse writes", () => {
  assert.match(writes({}, silent, silent), /^Writes may be about to stop: .* a still accepted them\.$/);
});

test("list calls no node stopped that is running, or may be", () => {
  const list = showCluster(viewOf(fenced, silent, silent), {
    format: "pretty",
    colors: picocolors.createColors(false),
  });
  assert.match(list, /\| a .* Fenced +\| running .*\n\| b .* Unknown +\| unreachable /);
  assert.match(list, /\n Writes are refused on a: .* This list may be out of date\./);
  assert.doesNotMatch(list, /Stopped/);
});
