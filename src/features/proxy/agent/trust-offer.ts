/** Tells proxies how to recognize this cluster. */

import type { NodeContext } from "../../../agent/context.js";
import type { Network } from "../../../agent/environment.js";
import type { Member } from "../../../control/state/member.js";
import { parseConninfo } from "../../../postgres/client/conninfo.js";
import { predatesMemberTls } from "../state/older-releases.js";
import { type ClusterTrust, isSameTrust } from "../state/trust.js";

export interface TrustOfferOptions extends Pick<NodeContext, "config" | "gossip" | "state"> {
  readonly network?: Pick<Network, "peerCa">;
}

export class TrustOffer {
  readonly #options: TrustOfferOptions;
  #trust: ClusterTrust | undefined;
  /** The members that `#trust` was made for. */
  #members: readonly Member[] = [];
  #revision = 0;

  constructor(options: TrustOfferOptions) {
    this.#options = options;
  }

  /** Undefined if the members do not use TLS. */
  get trust(): ClusterTrust | undefined {
    this.#refresh();
    return this.#trust;
  }

  /** Changes whenever `trust` does. */
  get revision(): number {
    this.#refresh();
    return this.#revision;
  }

  /** True while a proxy that insists on `trust` could not poll some member. */
  get hasOldMembers(): boolean {
    const { state, gossip } = this.#options;
    return state().members.some(({ id }) => predatesMemberTls(gossip.get(id)?.gossip.agentVersion));
  }

  #refresh(): void {
    const { network, state, config } = this.#options;
    const ca = network?.peerCa?.() ?? undefined;
    const { members } = state();
    if (ca === this.#trust?.ca && members === this.#members) return;
    const trust = ca === undefined ? undefined : trustOf(ca, members, config().tlsCaFile);
    if (!isSameTrust(trust, this.#trust)) this.#revision++;
    this.#trust = trust;
    this.#members = members;
  }
}

function trustOf(ca: string, members: readonly Member[], caFile: string): ClusterTrust {
  // A server may have a certificate from another CA. If the standbys verify it with this file, then so can the proxies.
  const coversServers = members.every(({ kind, dsn }) => {
    if (kind !== "data") return true;
    const parameters = parseConninfo(dsn);
    return /^verify-/.test(parameters.get("sslmode") ?? "") && parameters.get("sslrootcert") === caFile;
  });
  return { ca, members: members.map(({ name }) => name), coversServers };
}
