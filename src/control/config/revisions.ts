/** Applies the `configure` command to the replicated state. */

import {
  type ClusterConfig,
  type ConfigDocument,
  type ConfigRevision,
  documentBytes,
  sameDocument,
} from "../state/config.js";
import type { ControlState } from "../state/control-state.js";
import { type Applied, accept, type CommandOf, note, type Place, refuse } from "../state/outcome.js";

/** Earlier revisions are part of every snapshot, so both their number and their size are bounded. */
const earlierKept = 50;
const earlierBytesKept = 512 * 1024;

export function configure(state: ControlState, command: CommandOf<"configure">, place: Place): Applied {
  const { base, document, summary, atMs, by } = command;
  const current = state.config?.version ?? 0;
  // This also accepts a proposal that is repeated because its outcome was unknown.
  if (sameDocument(state.config?.document ?? {}, document)) return accept(state);
  if (base !== current) {
    return refuse(state, "config-conflict", `the configuration is at version ${current}, not ${base}`);
  }
  const version = current + 1;
  const config = { version, atMs, by, summary, document, earlier: newest(revisionsOf(state.config)) };
  return accept(note({ ...state, config }, command, place, null, by, `Configuration version ${version}: ${summary}.`));
}

/** Oldest first, ending with the current revision. */
export function revisionsOf(config: ClusterConfig | undefined): ConfigRevision[] {
  if (config === undefined) return [];
  const { earlier, ...current } = config;
  return [...earlier, current];
}

/** True once any version has had parameters or rules. A name or a slot alone leaves the nodes' files untouched. */
export function managesFiles(config: ClusterConfig | undefined): boolean {
  return mayEverHaveHad(config, ({ postgresql, nodes }) => postgresql ?? nodes);
}

/** True if any version has this part, or if some versions are no longer kept. */
export function mayEverHaveHad(
  config: ClusterConfig | undefined,
  part: (document: ConfigDocument) => unknown,
): boolean {
  const revisions = revisionsOf(config);
  const mayBeForgotten = revisions.length < (config?.version ?? 0);
  return mayBeForgotten || revisions.some(({ document }) => part(document) !== undefined);
}

function newest(revisions: readonly ConfigRevision[]): ConfigRevision[] {
  const kept: ConfigRevision[] = [];
  let bytes = 0;
  for (const revision of revisions.slice(-earlierKept).reverse()) {
    bytes += documentBytes(revision.document);
    if (bytes > earlierBytesKept) break;
    kept.unshift(revision);
  }
  return kept;
}
