import assert from "node:assert/strict";
import { test } from "node:test";
import { diffDocuments } from "../../../../src/control/config/diff.js";
import { commitWarning, maintenanceRisks, type PlannedChange } from "../../../../src/control/diagnosis/commit-risks.js";
import type { ConfigDocument } from "../../../../src/control/state/config.js";
import type { MemberView, NodeView } from "../../../../src/control/view/node-view.js";
import { fakeMember, primaryView } from "../../http/fake-view.js";

type Node = Partial<MemberView>;

const { tags } = fakeMember(1, "a");
const witness: Node = { role: "witness", state: "running", upstream: null };
const down: Node = { role: "stopped", state: "unreachable", upstream: null };
const nosync: Node = { tags: { ...tags, nosync: true } };
const inSite = (site: string): Node => ({ tags: { ...tags, site } });

/** A cluster in quorum mode of the nodes a, b, c..., which differ from a primary and healthy standbys as given. */
function cluster(nodes: readonly Node[], more: Partial<NodeView> = {}): NodeView {
  const members = nodes.map((node, at) => fakeMember(at + 1, "abcde".charAt(at), node));
  return primaryView({ members, synchronous: "quorum", ...more });
}

const strict = { policies: { quorum: { strict: true } } };
const async = { synchronous: "async" } as const;
const [two, three] = [cluster([{}, {}]), cluster([{}, {}, {}])];
const inSet = { syncSet: { members: [1, 2, 3], acks: 1 } };
const replaying: Node = { state: "in recovery", upstream: null };
const servicing = cluster([{}, {}, { maintenance: { sinceMs: 0 } }], inSet);
const witnessed = cluster([{}, {}, witness]);
const sites = [inSite("east"), inSite("east"), inSite("west")];
const twoSites = cluster(sites, { policies: { quorum: { second_site: "required" } } });

const configured = (after: ConfigDocument, before: ConfigDocument = {}) => ({ config: diffDocuments(before, after) });
const tagged = (list: string) => configured({ nodes: { b: { parameters: { "pg_replica.tags": list } } } });

const single = /new commits will have a single copy/;
const noMajority = /commits will stop, because no majority/;

const cases: ReadonlyArray<readonly [string, NodeView, PlannedChange, RegExp | null]> = [
  ["a restart of one of two standbys", three, { stopped: ["b"] }, null],
  ["the same while the other is in maintenance", servicing, { stopped: ["b"] }, null],
  [
    "a reinit while the other does not stream",
    cluster([{}, {}, replaying], inSet),
    { rebuilt: ["b"] },
    /stop.*quorum\.strict/,
  ],
  ["a restart of the only standby beside a witness", witnessed, { stopped: ["b"] }, /^until b is back, new commits/],
  ["the same in asynchronous mode", cluster([{}, {}, witness], async), { stopped: ["b"] }, single],
  ["the same under quorum.strict", cluster([{}, {}, witness], strict), { stopped: ["b"] }, /stop.*quorum\.strict/],
  ["a restart of one of two nodes", two, { stopped: ["b"] }, noMajority],
  ["a restart while another node is down", cluster([{}, {}, down]), { stopped: ["b"] }, noMajority],
  ["a restart of the node that is down", cluster([{}, down, witness]), { stopped: ["b"] }, null],
  ["a restart of the only eligible standby", cluster([{}, {}, nosync]), { stopped: ["b"] }, single],
  [
    "the same in asynchronous mode, where any standby copies",
    cluster([{}, {}, nosync], async),
    { stopped: ["b"] },
    null,
  ],
  ["a restart of the primary in place", three, { stopped: ["a"] }, /^until a is back, commits will stop/],
  ["a restart of the only node in another site", twoSites, { stopped: ["c"] }, /stop.*quorum\.second_site/],
  ["a restart of a node in the primary's site", twoSites, { stopped: ["b"] }, null],
  [
    "a restart of a tagged standby that a rule needs",
    cluster([{}, nosync, witness], strict),
    { stopped: ["b"] },
    /stop/,
  ],

  ["a re-clone of one of two standbys", three, { rebuilt: ["b"] }, null],
  ["a re-clone of the only standby beside a witness", witnessed, { rebuilt: ["b"] }, single],
  ["a re-clone of one of two nodes", two, { rebuilt: ["b"] }, /stop, because no standby could confirm/],
  ["the same in asynchronous mode, where its vote is enough", cluster([{}, {}], async), { rebuilt: ["b"] }, single],
  [
    "a re-clone while the other standby rejoins",
    cluster([{}, {}, { ...down, state: "rejoining" }]),
    { rebuilt: ["b"] },
    /stop/,
  ],
  ["a restore", three, { successor: "b", rebuilt: ["a", "c"] }, /^until a and c are back, commits will stop/],

  ["a removal of one of two standbys", three, { removed: ["c"] }, null],
  ["a removal of the last standby", two, { removed: ["b"] }, /^new commits will have a single copy/],
  ["a removal of the last standby, which is down", cluster([{}, down, witness]), { removed: ["b"] }, single],
  ["a removal of a witness", witnessed, { removed: ["c"] }, null],
  ["a removal of the primary", two, { successor: null, removed: ["a"] }, /^new commits will have a single copy/],

  ["a switchover among three", three, { successor: null }, null],
  ["a switchover beside a witness", witnessed, { successor: "b" }, /^until a is back, new commits/],
  ["a switchover between two nodes", two, { successor: "b" }, noMajority],
  [
    "a switchover in which one candidate lacks a second site",
    cluster([inSite("west"), inSite("east"), inSite("east")], { policies: { quorum: { second_site: "required" } } }),
    { successor: null },
    /second_site/,
  ],
  [
    "a failover among three",
    cluster([down, { state: "in recovery" }, { state: "in recovery" }]),
    { successor: null },
    null,
  ],
  ["a failover beside a witness", cluster([down, { state: "in recovery" }, witness]), { successor: null }, single],

  ["nosync on one of two standbys", three, tagged("nosync"), null],
  ...["nosync", "noloadbalance, nofailover = on", "failover_priority=0", "novote", "replicatefrom=c"].map(
    (list) => [`the tags "${list}" on the only standby`, witnessed, tagged(list), single] as const,
  ),
  ["harmless tags on the only standby", witnessed, tagged("nosync=off, failover_priority=10, tag_nosync=1"), null],
  ["quorum.strict beside a standby", witnessed, configured({ quorum: { strict: true } }), null],
  [
    "quorum.strict while no standby runs",
    cluster([{}, down, witness]),
    configured({ quorum: { strict: true } }),
    /stop/,
  ],
  [
    "the end of quorum.strict while no standby runs",
    cluster([{}, down, witness], strict),
    configured({}, strict.policies),
    single,
  ],
  [
    "a move of the last remote node into the primary's site",
    twoSites,
    configured({ nodes: { c: { parameters: { "pg_replica.site": "east" } } } }),
    /second_site/,
  ],
  [
    "quorum mode together with quorum.strict while no standby runs",
    cluster([{}, down, witness], async),
    configured({ ...strict.policies, postgresql: { parameters: { "pg_replica.synchronous": "quorum" } } }),
    /stop.*quorum\.strict/,
  ],
  [
    "asynchronous mode while commits wait under quorum.strict",
    cluster([{}, down, witness], strict),
    configured({ postgresql: { parameters: { "pg_replica.synchronous": "async" } } }),
    single,
  ],
  [
    "another parameter while commits have one copy",
    cluster([{}]),
    configured({ postgresql: { parameters: { work_mem: "8MB" } } }),
    null,
  ],
];

for (const [name, view, change, expected] of cases) {
  test(`${name} gives ${expected === null ? "no" : "a"} warning`, () => {
    const warning = commitWarning(view, change);
    if (expected === null) assert.equal(warning, null);
    else assert.match(warning ?? "", expected);
  });
}

test("maintenance says when a quorum rule will stop the writes", () => {
  const view = cluster([{}, {}, down, witness, witness], strict);
  assert.match(
    maintenanceRisks(view, "b").join(" "),
    /^Writes will stop, because .* quorum\.strict\. No node can take over from a\.$/,
  );
});
