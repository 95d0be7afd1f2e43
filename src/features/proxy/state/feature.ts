/** Joins poolers to the replicated state. */

import type { StateFeature } from "../../../control/features.js";
import * as c from "../../../control/values/check.js";
import { setPoolerKey } from "./keys.js";

declare module "../../../control/state/entries.js" {
  interface Entries {
    readonly pooler: { readonly type: "poolerKey"; readonly digest: string; readonly valid: boolean };
  }
}

declare module "../../../control/state/control-state.js" {
  interface ControlState {
    /** SHA-256 digests of the poolers' keys; absent if there are none. */
    readonly poolerKeys?: readonly string[];
  }
}

declare module "../../../control/view/node-view.js" {
  interface NodeView {
    /** The poolers connected to this node; absent if there are none. */
    readonly poolers?: readonly string[];
    /** Those of them that poll without TLS; absent if there are none. */
    readonly plainPoolers?: readonly string[];
    /** The number of registered pooler keys; absent if there are none. */
    readonly poolerKeyCount?: number;
  }
}

export const poolerState: StateFeature = {
  entries: { poolerKey: { fields: { digest: c.name, valid: c.boolean }, apply: setPoolerKey } },
  field: { name: "poolerKeys", after: "limitsLagByTime", check: c.list(c.name) },
  afterForceQuorum(state, revokesKeys) {
    const { poolerKeys: _, ...withoutKeys } = state;
    return revokesKeys ? withoutKeys : state;
  },
  view: ({ poolerKeys }) => (poolerKeys ? { poolerKeyCount: poolerKeys.length } : {}),
};
