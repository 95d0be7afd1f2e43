/** Tells proxies how to recognize this cluster. */

import type { NodeContext } from "../../../agent/context.js";
import type { Network } from "../../../agent/environment.js";
import type { Member } from "../../../control/state/member.js";
import { parseConninfo } from "../../../postgres/client/conninfo.js";
import { type ClusterTrust, isSameTrust } from "../state/trust.js";

export interface TrustOfferOptions extends Pick<NodeContext, "config" | "state"> {
  readonly network?: Pick<Network, "peerCa" | "servesOtherCertificate">;
}

export class TrustOffer {
  readonly #options: TrustOfferOptions;
  #trust: ClusterTrust | undefined;
  /** What `#trust` was made for. */
  #members: readonly Member[] = [];
  #servesOtherCertificate = false;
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

  #refresh(): void {
    const { network, state, config } = this.#options;
    const ca = network?.peerCa?.() ?? undefined;
    const { members } = state();
    const servesOther = network?.servesOtherCertificate?.() ?? false;
    if (ca === this.#trust?.ca && members === this.#members && servesOther === this.#servesOtherCertificate) return;
    const trust = ca === undefined ? undefined : trustOf(ca, members, config().tlsCaFile, servesOther);
    if (!isSameTrust(trust, this.#trust)) this.#revision++;
    this.#trust = trust;
    this.#members = members;
    this.#servesOtherCertificate = servesOther;
  }
}

function trustOf(
  ca: string,
  members: readonly Member[],
  caFile: string,
  servesOtherCertificate: boolean,
): ClusterTrust {
  // A server may have a certificate from another CA. If the standbys verify it with this file, then so can the proxies.
  const servers = members.filter(({ kind }) => kind === "data");
  const areVerified = servers.every(({ dsn }) => {
    const parameters = parseConninfo(dsn);
    return /^verify-/.test(parameters.get("sslmode") ?? "") && parameters.get("sslrootcert") === caFile;
  });
  // Without a standby, nothing notices a connection string that no longer fits the server's certificate.
  const coversServers = areVerified && (servers.length > 1 || !servesOtherCertificate);
  return { ca, members: members.map(({ name }) => name), coversServers };
}
