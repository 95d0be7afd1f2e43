import type { ReadPageFile } from "../../http/page.js";
import type { TaskRunner } from "./tasks/protocol.js";

/** The parts of pg_replica that an agent uses only now and then. Its entry point knows where they are. */
export interface Parts {
  /** Absent in a build without the status page. */
  readonly page?: ReadPageFile | undefined;
  readonly tasks: TaskRunner;
}
