/** Frees the locks of clients whose host was lost while the server was answering them. */

import { describeError } from "../../control/errors.js";
import type { LocalServer } from "../../postgres/types.js";
import type { Logger } from "../runtime/logger.js";
import { singleFlight } from "../runtime/single-flight.js";

export function lostClientsJob(server: () => Pick<LocalServer, "terminateLostClients">, log: Logger): () => void {
  return singleFlight(async () => {
    try {
      for (const address of new Set(await server().terminateLostClients?.()))
        log.info(`terminated sessions from ${address}, which has stopped acknowledging what the server sends`);
    } catch (error) {
      log.debug(`could not look for lost clients: ${describeError(error)}`);
    }
  });
}
