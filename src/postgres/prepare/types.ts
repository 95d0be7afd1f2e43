/** The options and the result of `prepare`. */
import type { Bytes } from "../server/tools.js";

/** The vote-only agent that runs during a rejoin. */
export interface Assistant {
  tell(progress: Bytes): void;
  /** Resolves when the process has exited. */
  end(): Promise<void>;
}

export type ProgressStep = "checkpoint search" | "WAL transfer" | "rewind" | "re-clone";

export interface PrepareOptions {
  readonly pgdata: string;
  /** Directory of PostgreSQL's programs. */
  readonly bindir: string;
  /** Default PGDATA/pg_replica. */
  readonly stateDir?: string;
  /** postgresql.conf when it is outside PGDATA; default: what the server was last started with. */
  readonly configFile?: string | undefined;
  /** True if `requestReclone` has just left the intent, in a directory without data. */
  readonly isEmptied?: boolean;
  /** Rate limit for a re-clone in kB/s, or 0 for none. */
  readonly maxRateKb?: number;
  /** Returns a setting as written, or "". Called only for a re-clone or after a crash, because each call starts a process. */
  readonly readSetting?: (name: string) => Promise<string>;
  readonly log: (level: "info" | "warning", message: string) => void;
  readonly onProgress?: (step: ProgressStep, progress: Bytes) => void;
  /** Called if a rejoin is pending. The assistant is stopped before `prepare` returns. */
  readonly assist?: (stateDir: string) => Assistant | undefined;
  /** How long to wait for a usable source once the node's own data are gone, before this run ends. Default 60 000. */
  readonly sourceDeadlineMs?: number;
  /**
   * How long to wait for a source while the data is intact. The rejoin is then given up, so that the node's
   * position counts in an election. Default 5000.
   */
  readonly giveUpAfterMs?: number;
  /** How long to wait for processes of the stopped server to end. Default 10 000. */
  readonly serverDeadlineMs?: number;
  /** Called after each durable step, by name; tests end the process here. */
  readonly onStep?: (name: string) => void;
}

export interface PrepareOutcome {
  /**
   * `none`: no rejoin was pending. `rewound`, `rebuilt`: the data was rewound or re-cloned. `unchanged`: there is no
   * divergence. `finished`: an earlier run had done the work, this one only moved the entries back. `given-up`: there
   * was no server to rejoin from, and the data directory is untouched.
   */
  readonly action: "none" | "rewound" | "unchanged" | "rebuilt" | "finished" | "given-up";
  /** Why the rejoin was asked for, and why it became a re-clone if it did. */
  readonly why: string;
  readonly sourceNode: string | null;
}
