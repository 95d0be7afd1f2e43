// Edits a node's lifecycle record, as its agent or an earlier release would have left it.
import { join } from "node:path";
import { type Lifecycle, without } from "../../src/lifecycle/record.js";
import { removeFileSync, replaceFileDurably } from "../../src/storage/durable-file.js";
import { formatLifecycle, lifecycleFile, readLifecycle } from "../../src/storage/lifecycle-file.js";

/** Unlike the product's writer, this leaves a file of the directory's owner when root calls it. */
export function addToLifecycle(stateDir: string, fields: Lifecycle): void {
  replaceFileDurably(join(stateDir, lifecycleFile), formatLifecycle({ ...readLifecycle(stateDir), ...fields }));
}

export function removeFromLifecycle(stateDir: string, field: keyof Lifecycle): void {
  replaceFileDurably(join(stateDir, lifecycleFile), formatLifecycle(without(readLifecycle(stateDir), field)));
}

/** Splits the record of a rejoin into the files of 0.10.0. */
export function storeAsReleased(stateDir: string): void {
  const { order, journal, layout } = readLifecycle(stateDir);
  for (const [name, value] of Object.entries({
    "rejoin.json": order,
    "rejoin.phase": journal,
    "rejoin.layout": layout,
  }))
    if (value !== undefined) replaceFileDurably(join(stateDir, name), JSON.stringify(value));
  removeFileSync(join(stateDir, lifecycleFile));
}
