/** Restart requests as they appear in commands, in gossip and in the state directory. */
import * as v from "valibot";

export const restartRequestSchema = v.object({
  inPlace: v.exactOptional(v.boolean()),
  timeoutMs: v.exactOptional(v.pipe(v.number(), v.finite(), v.minValue(1))),
  pendingOnly: v.exactOptional(v.boolean()),
  role: v.exactOptional(v.picklist(["primary", "replica"])),
  olderThan: v.exactOptional(v.pipe(v.string(), v.regex(/^\d{1,4}(\.\d{1,4}){1,2}$/))),
});

const latestDateMs = 8.64e15;

export const scheduledRestartSchema = v.object({
  ...restartRequestSchema.entries,
  dueMs: v.pipe(v.number(), v.minValue(0), v.maxValue(latestDateMs)),
});
