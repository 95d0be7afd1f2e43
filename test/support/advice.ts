// Does what `pg_replica doctor` advises.

import assert from "node:assert/strict";
import { remediesIn } from "../../simulation/scenarios/remedies.js";
import type { DemoCluster } from "../../src/cli/demo/demo-cluster.js";
import { waitFor } from "../harness/wait.js";
import { pgReplica } from "./commands.js";

/** Waits until `doctor` on `node` advises a remedy that begins with `prefix`, and applies it. @returns the command's output */
export async function followAdvice(
  cluster: DemoCluster,
  node: string,
  prefix: string,
  ...more: string[]
): Promise<string> {
  const find = async () => {
    const { out } = await pgReplica(cluster, node, "doctor", "--format", "json");
    return (
      remediesIn(JSON.parse(out).findings)
        .find((remedy) => remedy.startsWith(prefix))
        ?.split(" ") ?? out
    );
  };
  const words = await waitFor(`doctor to advise "${prefix}"`, find, 90_000);
  if (words[0] === "start") {
    for (const name of words.slice(1)) cluster.node(name).startHost();
    return "";
  }
  const { code, out, err } = await pgReplica(cluster, node, ...words, ...more, "--yes");
  assert.equal(code, 0, err);
  return out;
}
