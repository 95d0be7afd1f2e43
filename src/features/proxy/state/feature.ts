/** Joins poolers to the replicated state. */

import * as v from "valibot";
import type { StateFeature } from "../../../control/features.js";
import type { EntryOf } from "../../../control/state/entries.js";
import * as s from "../../../control/values/schema.js";
import { setPoolerKey } from "./keys.js";

const keyFields = { digest: s.name, valid: v.boolean() };

declare module "../../../control/state/entries.js" {
  interface Entries {
    readonly pooler: EntryOf<{ poolerKey: typeof keyFields }>;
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
  entries: { poolerKey: { fields: keyFields, apply: setPoolerKey } },
  field: { name: "poolerKeys", after: "limitsLagByTime", schema: s.list(s.name) },
  afterForceQuorum(state, revokesKeys) {
    const { poolerKeys: _, ...withoutKeys } = state;
    return revokesKeys ? withoutKeys : state;
  },
  view: ({ poolerKeys }) => (poolerKeys ? { poolerKeyCount: poolerKeys.length } : {}),
};
