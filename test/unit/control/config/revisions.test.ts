import assert from "node:assert/strict";
import { test } from "node:test";
import { managesFiles, revisionsOf } from "../../../../src/control/config/revisions.js";
import type { ClusterConfig, ConfigDocument } from "../../../../src/control/state/config.js";
import { steadyCluster } from "../fixtures.js";

const parameters = { work_mem: "64MB" };
const renames = (count: number) => Array.from({ length: count }, (_, index) => ({ name: `name${index}` }));

function configAfter(documents: readonly ConfigDocument[]): ClusterConfig | undefined {
  const cluster = steadyCluster();
  for (const [base, document] of documents.entries()) cluster.apply({ type: "configure", base, document, summary: "" });
  return cluster.state.config;
}

test("the nodes' files are managed once any version has had parameters or rules", () => {
  const cases: Array<[string, ConfigDocument[], boolean]> = [
    ["no version", [], false],
    ["a name and a slot", [{ name: "orders" }, { slots: { backup: { type: "physical" } } }], false],
    ["a common parameter", [{ postgresql: { parameters } }], true],
    ["a node's rule", [{ nodes: { b: { pg_hba: ["host all all all reject"] } } }], true],
    ["a parameter that was removed", [{ postgresql: { parameters } }, {}], true],
    ["a parameter in a version that is no longer kept", [{ postgresql: { parameters } }, ...renames(51)], true],
  ];
  for (const [what, documents, expected] of cases) assert.equal(managesFiles(configAfter(documents)), expected, what);
});

test("50 earlier versions are kept", () => {
  const versions = revisionsOf(configAfter(renames(60))).map(({ version }) => version);
  assert.deepEqual([versions.length, versions[0], versions.at(-1)], [51, 10, 60]);
});
