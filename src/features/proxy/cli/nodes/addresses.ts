/**
 * Resolves the nodes' hosts in the background, and keeps the last answers, so that a failover does not depend on DNS. The
 * answers are saved, because the controller may restart during an outage.
 */

import { isIP } from "node:net";
import * as v from "valibot";
import { sourceAddress } from "../../../../cli/setup/host.js";
import { bracketed } from "../../../../control/diagnosis/view.js";
import { readFileIfThere, replaceFileDurably } from "../../../../storage/durable-file.js";
import { isLoopback } from "../../../../transport/addresses.js";
import { addressesOf, suggest } from "../../../../transport/lookup.js";
import type { ServerAddress } from "../../state/route.js";
import { parseJson } from "../directory/files.js";

export interface NodeAddress {
  readonly ip: string;
  /** This host's address, as the node sees it unless the network translates it. */
  readonly source: string;
}

/** A container may return with another address. */
const refreshMs = 2000;

const ipSchema = v.pipe(
  v.string(),
  v.check((text) => isIP(text) !== 0),
);

export class NodeAddresses {
  readonly #file: string;
  readonly #onError: (error: unknown) => void;
  readonly #ips: Map<string, string>;
  readonly #known = new Map<string, NodeAddress>();
  readonly #dueMs = new Map<string, number>();

  constructor(file: string, onError: (error: unknown) => void) {
    this.#file = file;
    this.#onError = onError;
    this.#ips = new Map(Object.entries(parseJson(v.record(v.string(), ipSchema), readFileIfThere(file)) ?? {}));
    for (const [host, ip] of this.#ips) suggest(host, ip);
  }

  /** For HAProxy. Undefined until the first answer. */
  of({ host }: Pick<ServerAddress, "host">): NodeAddress | undefined {
    this.refresh(host);
    return outwardAddress(host, this.#known);
  }

  /** For PgBouncer. Returns the host itself if it has never been resolved. */
  ipOf(host: string): string {
    return this.#ips.get(host) ?? host;
  }

  /** Starts a lookup if one is due. */
  refresh(host: string): void {
    if (performance.now() < (this.#dueMs.get(host) ?? 0)) return;
    this.#dueMs.set(host, Number.POSITIVE_INFINITY);
    void this.#resolve(host)
      .catch(this.#onError)
      .then(() => this.#dueMs.set(host, performance.now() + refreshMs));
  }

  async #resolve(host: string): Promise<void> {
    const ips = isIP(host) === 0 ? ((await addressesOf(host)) ?? []) : [host];
    for (const ip of ips.toSorted((a, b) => isIP(a) - isIP(b) || (a < b ? -1 : 1))) {
      // No packet is sent, so any port will do.
      const source = await sourceAddress(`${bracketed(ip)}:1`).catch(() => null);
      if (source === null) continue;
      this.#known.set(host, { ip, source });
      if (ip === this.ipOf(host)) return;
      this.#ips.set(host, ip);
      return replaceFileDurably(this.#file, JSON.stringify(Object.fromEntries(this.#ips)));
    }
  }
}

/**
 * Debian resolves a machine's own name to 127.0.1.1. Connecting there would bring clients under the rules for loopback, so
 * HAProxy would refuse those from other hosts. Use the address that the other nodes see instead.
 */
export function outwardAddress(host: string, known: ReadonlyMap<string, NodeAddress>): NodeAddress | undefined {
  const address = known.get(host);
  if (address === undefined || !isLoopback(address.ip) || isLoopback(host)) return address;
  const source = [...known.values()].find((other) => !isLoopback(other.source))?.source;
  return source === undefined ? address : { ip: source, source };
}
