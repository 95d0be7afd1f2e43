/** Keeps a change of the cluster configuration from changing the durability mode unnoticed. */
import type { ConfigDocument } from "../state/config.js";
import type { Durability } from "../state/durability.js";
import { patchDocument } from "./input.js";
import { declaredSettings, modeParameter } from "./parameters.js";

/**
 * Carries the declared mode over into a document that replaces `before` and names none. A rollback may undo a choice of
 * asynchronous mode, but not of quorum mode, because the nodes' own files may still say `async`.
 */
export function withKeptMode(before: ConfigDocument, next: ConfigDocument, isRollback: boolean): ConfigDocument {
  const { mode } = declaredSettings(before);
  if (mode === undefined || declaredSettings(next).mode !== undefined || (isRollback && mode === "async")) return next;
  const written = before.postgresql?.parameters?.[modeParameter];
  return patchDocument(next, { postgresql: { parameters: { [modeParameter]: written } } });
}

/** Returns what the user must accept if the change ends quorum mode or may end it. */
export function modeWarnings(mode: Durability["mode"], before: ConfigDocument, after: ConfigDocument): string[] {
  const [was, will] = [declaredSettings(before).mode, declaredSettings(after).mode];
  if (mode !== "quorum" || was === will || will === "quorum") return [];
  const loss = "a failover can then lose acknowledged commits, including those that were made before this change";
  return will === "async"
    ? [`this ends quorum mode: ${loss}`]
    : [`this ends quorum mode if every node's own files set ${modeParameter} to async: ${loss}`];
}
