/** Runs `prepare` as the servers' user, and prints its action. Arguments: BINDIR PGDATA STATE_DIR [UID GID] */
import "../../test/support/features.js";
import { prepare } from "../../src/postgres/prepare/prepare.js";

const [bindir = "", pgdata = "", stateDir = "", uid, gid] = process.argv.slice(2);
// The user changes only now, because it may be unable to read the repository.
if (uid !== undefined) {
  process.setgroups?.([Number(gid)]);
  process.setgid?.(Number(gid));
  process.setuid?.(Number(uid));
}
process.chdir("/");

const { action } = await prepare({
  bindir,
  pgdata,
  stateDir,
  sourceDeadlineMs: 20_000,
  giveUpAfterMs: 20_000,
  serverDeadlineMs: 10_000,
  maxRateKb: 0,
  log: (level, message) => console.error(`${level}: ${message}`),
});
console.log(action);
