/**
 * The controller's copy of follow.json. It saves the members and the CA, so that it still finds a cluster in which they have all
 * been replaced. `proxy setup` may rewrite the file at any time.
 */

import { replaceFileDurably } from "../../../../storage/durable-file.js";
import type { Route } from "../../state/route.js";
import { type ClusterTrust, isSameTrust } from "../../state/trust.js";
import { type ControllerSettings, poolerPaths, readControllerSettings } from "../directory/files.js";

export class SavedSettings {
  readonly #directory: string;
  readonly #log: (text: string) => void;
  #current: ControllerSettings;
  /** The file's contents when it was last read or written. */
  #saved: ControllerSettings;

  constructor(directory: string, settings: ControllerSettings, log: (text: string) => void) {
    this.#directory = directory;
    this.#current = settings;
    this.#saved = settings;
    this.#log = log;
  }

  get current(): ControllerSettings {
    return this.#current;
  }

  /** Takes the whole file, with its key. */
  reread(): void {
    this.#current = readControllerSettings(this.#directory) ?? this.#current;
  }

  /**
   * Takes what has changed in the file, and then what the route says. Returns false if the file has another key, which may be
   * another cluster's. This process must then write nothing.
   * @param firstTrust a route's `trust` counts only if the route came from a verified member, so the first must be given here
   */
  update(route: Route | undefined, firstTrust?: ClusterTrust): boolean {
    const saved = readControllerSettings(this.#directory) ?? this.#saved;
    if (saved.key !== this.#current.key) return false;
    this.#takeChanges(saved);
    const before = this.#current;
    if (route?.status === "open") {
      const offered = before.trust === undefined ? firstTrust : route.trust;
      const trust = offered === undefined || isSameTrust(offered, before.trust) ? before.trust : offered;
      this.#current = { ...before, agents: [...route.agents], trust };
    }
    const { agents, trust } = this.#current;
    if (before.trust === undefined && trust !== undefined)
      this.#log("changed to TLS, and now follows only verified members");
    else if (trust?.ca !== before.trust?.ca) this.#log("updated the cluster's CA certificates");
    if (agents.join() === saved.agents.join() && isSameTrust(trust, saved.trust)) return true;
    replaceFileDurably(poolerPaths(this.#directory).controller, JSON.stringify(this.#current));
    this.#saved = this.#current;
    return true;
  }

  /** The directory may have been generated again, with another --cacert or with the nodes' new addresses. */
  #takeChanges(saved: ControllerSettings): void {
    this.#current = {
      ...this.#current,
      ...(saved.ca !== this.#saved.ca && { ca: saved.ca }),
      ...(saved.agents.join() !== this.#saved.agents.join() && { agents: saved.agents }),
      // A writer that read the file before the change to TLS must not undo that change.
      ...(saved.trust !== undefined && !isSameTrust(saved.trust, this.#saved.trust) && { trust: saved.trust }),
    };
    this.#saved = saved;
  }
}
