/** What an optional feature adds to the HTTP endpoint. */

import { Seam } from "../control/values/seam.js";
import type { NodeView } from "../control/view/node-view.js";
import type { Rules } from "./allow-list.js";
import type { HttpCallerKind, RunCommand } from "./commands.js";
import type { HttpRequest, Reply } from "./responses.js";

export interface Metric {
  readonly name: string;
  readonly help: string;
  /** Returns null if the value is unknown, which omits the sample. */
  readonly value: (view: NodeView) => number | null;
}

/** A request that carries a key of its own instead of the token. The command that it runs checks that key. */
export interface KeyedRoute {
  readonly method: string;
  readonly path: string;
  readonly caller: HttpCallerKind;
  /** The error codes that mean a wrong key. */
  readonly unauthorized: readonly string[];
  answer(request: HttpRequest, options: { readonly command: RunCommand }): Promise<Reply>;
}

/** What the status page needs for its optional cards. */
export interface PageCards {
  readonly poolers?: { readonly connected: readonly string[]; readonly keys: number };
  /** Absent unless backups are set up. */
  readonly backups?: {
    readonly lastBackup: { readonly atMs: number } | null;
    readonly lastVerification: { readonly atMs: number } | null;
    readonly recoverable: { readonly fromMs: number; readonly untilMs: number } | null;
    readonly running: { readonly kind: string; readonly percent: number | null } | null;
    readonly failures: readonly unknown[];
    readonly overdue: readonly string[];
  };
}

export interface HttpFeature {
  readonly metrics?: readonly Metric[];
  readonly routes?: readonly KeyedRoute[];
  cards?(view: NodeView): PageCards;
  /** A rule for each of the feature's fields of the view. A reader who has not authenticated gets no other. */
  readonly anonymous?: Partial<Rules<NodeView>>;
}

export const httpFeatures = new Seam<HttpFeature>();
