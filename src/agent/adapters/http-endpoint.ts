/** This node's HTTP endpoint, and the token that authorizes changes through it. */

import type { AgentConfig } from "../../control/config/agent-config.js";
import { describeError } from "../../control/errors.js";
import type { NodeView } from "../../control/view/node-view.js";
import type { Dispatch } from "../../http/commands.js";
import { pageFiles, type ReadPageFile } from "../../http/page.js";
import { createHttpServer, type HttpServer, type HttpTls } from "../../http/server.js";
import { Queue } from "../../storage/queue.js";
import type { TlsFiles } from "../../transport/credentials.js";
import type { OptionalPart } from "../runtime/containment.js";
import type { Logger } from "../runtime/logger.js";
import { loadHttpConfigToken, loadHttpToken } from "./credentials.js";

export interface HttpEndpointOptions {
  readonly config: () => AgentConfig;
  readonly tls: () => HttpTls | null;
  readonly memberTls: () => TlsFiles | null;
  readonly page: ReadPageFile | undefined;
  readonly view: () => NodeView;
  readonly coreView: () => NodeView;
  /** Learns of the endpoint's errors. Requests are answered during its suspension too. */
  readonly part: OptionalPart;
  readonly command: Dispatch;
  readonly log: Logger;
}

export class HttpEndpoint {
  readonly #options: HttpEndpointOptions;
  #server: HttpServer | null = null;
  #tokenProblem = "";

  constructor(options: HttpEndpointOptions) {
    this.#options = options;
  }

  async open(): Promise<void> {
    this.#server = this.#create();
    await this.#server?.start();
    // Report a bad token file now. It disables changes over HTTP but does not stop the agent.
    await this.#token().catch(() => null);
  }

  renewTls(tls: HttpTls): void {
    this.#server?.renewTls(tls);
  }

  /** Returns null if the endpoint is disabled. */
  #create(): HttpServer | null {
    const { config, tls, memberTls, page, view, coreView, part, command, log } = this.#options;
    const { httpPort, listenAddresses } = config();
    if (httpPort === 0) return null;
    const pageReads = page && new Map(pageFiles.map((name) => [name, shared(() => page(name))]));
    return createHttpServer({
      host: listenAddresses,
      port: httpPort,
      view,
      coreView,
      part,
      page: pageReads && ((name) => pageReads.get(name)!()),
      tls: tls(),
      memberTls,
      protectReads: () => config().httpProtectReads,
      onRequestError: (text) => log.warning(text),
      writes: {
        isConfigured: () => config().httpTokenFile !== "" || config().httpTlsCaFile !== "",
        token: shared(() => this.#token()),
        // The readiness checks report an unusable file.
        configToken: shared(() => loadHttpConfigToken(config())),
        command,
      },
    });
  }

  /** The token is read for each request, so that it can be replaced at any time. */
  async #token(): Promise<string | null> {
    try {
      const token = await loadHttpToken(this.#options.config());
      this.#tokenProblem = "";
      return token;
    } catch (error) {
      const problem = describeError(error);
      // Log once, because any client could otherwise flood the log.
      if (problem !== this.#tokenProblem) {
        this.#options.log.warning(`HTTP requests that change the cluster are refused: ${problem}`);
      }
      this.#tokenProblem = problem;
      throw error;
    }
  }
}

/** Requests share their reads of a file, so that they use only one descriptor, and one of the threads that also write the Raft log. */
function shared<T>(read: () => Promise<T>): () => Promise<T> {
  return new Queue().coalesce(read);
}
