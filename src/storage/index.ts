export { writeFileAtomically } from "./disk.js";
export { isFullDisk, StorageError } from "./errors.js";
export { openRaftStorage, statePaths } from "./file-storage.js";
export { checkMeta, describeCopy, formatStateDir, readMeta, refuseCopy, writeMeta } from "./meta.js";
export { migrateLocked, migrateNode } from "./migration/migrate.js";
export { emptyNodeState, readNodeState, writeNodeState } from "./node-state.js";
export {
  finishRefounding,
  isHalfRefounded,
  type RefoundStep,
  refoundStateDir,
} from "./refound.js";
export { formerStateName } from "./secrets.js";
export { keepSpare } from "./spare.js";
export { bootId, isLocked, lockStateDir, type StateDirLock } from "./state-dir-lock.js";
export { readSuperseded, writeSuperseded } from "./superseded.js";
export type { Meta, RaftStorage } from "./types.js";
export { probeWrite } from "./write-probe.js";
