/** The database that holds the marker, which an administrator may replace (extension/fence/marker_parking.c). */
import type { ServerAccess } from "../access/types.js";
import { databaseOf } from "../client/conninfo.js";
import type { MarkerReader } from "./marker-reader.js";

/** "missing" and "new" both mean that the marker is parked. */
export type DatabaseState = "intact" | "missing" | "new";

export class MarkerDatabase {
  readonly #access: Pick<ServerAccess, "askWorker" | "sql">;
  readonly #reader: Pick<MarkerReader, "isParked">;
  readonly #dsn: () => string;
  #mayPark = false;
  #told = "";

  constructor(
    access: Pick<ServerAccess, "askWorker" | "sql">,
    reader: Pick<MarkerReader, "isParked">,
    dsn: () => string,
  ) {
    this.#access = access;
    this.#reader = reader;
    this.#dsn = dsn;
  }

  get name(): string {
    return databaseOf(this.#dsn());
  }

  get mayPark(): boolean {
    return this.#mayPark;
  }

  /** As of the last observation. */
  get state(): DatabaseState {
    if (this.#access.sql.isInStandIn) return "missing";
    return this.#reader.isParked ? "new" : "intact";
  }

  /** Tells the server whether the database may be replaced, if that has changed. */
  async allowReplacement(mayPark: boolean): Promise<void> {
    const words = [this.name, String(mayPark)];
    this.#mayPark = mayPark;
    if (words.join() === this.#told) return;
    await this.#access.askWorker("use-database", ...words);
    this.#told = words.join();
  }
}
