/** Brings one PgBouncer to the wanted state from any state, including one left by a follower that was killed. */
import { renameSync, writeFileSync } from "node:fs";
import type { PoolerGoal, PoolerReport } from "../../../control/route.js";
import { readFileIfThere } from "../../../storage/durable-file.js";
import { AdminConsole } from "./console.js";
import { poolerPaths, primaryIni } from "./files.js";
import { Watchdog } from "./watchdog.js";

export class Pooler {
  readonly #console: AdminConsole;
  readonly #watchdog: Watchdog;
  readonly #primaryFile: string;
  readonly #log: (text: string) => void;
  #state: "unknown" | "serving" | "paused" = "unknown";
  #target: string | null;

  constructor(directory: string, port: number, log: (text: string) => void) {
    const paths = poolerPaths(directory);
    this.#console = new AdminConsole(directory, port);
    this.#watchdog = new Watchdog(paths.pid);
    this.#primaryFile = paths.primary;
    this.#target = readFileIfThere(paths.primary);
    this.#log = log;
  }

  /** Must be called at least once a second while paused, or the watchdog resumes PgBouncer. Calls must not overlap. */
  async converge(goal: PoolerGoal): Promise<PoolerReport["state"]> {
    try {
      return await this.#converge(goal);
    } catch (error) {
      this.#console.close();
      throw error;
    }
  }

  async #converge({ paused, primary }: PoolerGoal): Promise<PoolerReport["state"]> {
    // The file comes first, so that a PgBouncer that is down starts with the right target.
    const hasMoved = primary !== null && this.#writeTarget(primaryIni(primary));
    if (!this.#console.isConnected || (this.#state === "paused" && !this.#watchdog.isArmed)) this.#state = "unknown";
    if (this.#state === "serving" && !paused && !hasMoved) return "serving";
    await this.#console.connect();
    await this.#watchdog.arm();
    // RELOAD aborts logins as well, so it too happens under a pause.
    if (this.#state !== "paused") {
      // Logins to a lost primary would never finish.
      if (primary !== null && !hasMoved) await this.#console.finishLogins();
      await this.#console.pause();
      this.#state = "paused";
      if (paused) this.#log("paused");
    }
    if (paused) return (await this.#console.isDrained()) ? "drained" : "serving";
    await this.#console.resume();
    this.#watchdog.disarm();
    this.#state = "serving";
    this.#log(primary === null ? "serving, but no primary is known" : `serving node "${primary.name}"`);
    return "serving";
  }

  /** Returns true if the file changed. It is not synced: clients are waiting, and the next start repairs it. */
  #writeTarget(text: string): boolean {
    if (text === this.#target) return false;
    writeFileSync(`${this.#primaryFile}.new`, text, { mode: 0o600 });
    renameSync(`${this.#primaryFile}.new`, this.#primaryFile);
    this.#target = text;
    return true;
  }
}
