/** Describes a standby cluster to users and to other clusters. Neither form includes a connection string or a command. */

import type { OfferReport } from "../../control/standby-cluster/offer.js";
import { whyNoSwap } from "../../control/standby-cluster/outlook.js";
import type { ClusterRole } from "../../control/standby-cluster/upstream.js";
import type { ControlState } from "../../control/state/control-state.js";
import { nodeName } from "../../control/state/queries.js";
import type { HandedOver } from "../../control/state/standby.js";
import type { NodeView } from "../../control/view/node-view.js";
import { standbyLeaderOf } from "../../control/view/progress.js";
import { expandHosts } from "../../postgres/client/conninfo.js";
import { serverName } from "../../postgres/standby-cluster/remote.js";

export function standbyClusterView(state: ControlState): Partial<Pick<NodeView, "standbyCluster" | "primary">> {
  if (state.standby === undefined) return {};
  const { leader, upstream, handedOver = null } = state.standby;
  return {
    primary: null,
    standbyCluster: {
      leader: leader === null ? null : nodeName(state, leader),
      hosts: upstream.dsn === null ? [] : expandHosts(upstream.dsn).map(serverName),
      slot: upstream.dsn === null ? null : upstream.slot,
      readsArchive: upstream.restoreCommand !== null,
      handedOver,
      wantsQuorum: state.durability.mode === "quorum",
    },
  };
}

/** @param isConfirmed true if a majority has just confirmed that the offer, if there is one, awaits its successor */
export function clusterRole(view: NodeView, isConfirmed: boolean): ClusterRole {
  const { name, state, timeline = null, lsn = null } = standbyLeaderOf(view) ?? {};
  const whyNotPromotable = view.standbyCluster && whyNoSwap(view);
  const isRunning = name !== undefined && timeline !== null && lsn !== null;
  return {
    clusterId: view.clusterId ?? "",
    role: view.standbyCluster === undefined ? "primary" : "standby",
    standbyLeader: isRunning ? { name, timeline, lsn, streaming: state === "streaming" } : null,
    generation: view.generation?.number ?? 1,
    hasMajority: view.quorum,
    ...(whyNotPromotable && { whyNotPromotable }),
    ...(view.token && { token: view.token }),
    ...offerFields(view.standbyCluster?.handedOver ?? null, isConfirmed),
  };
}

export function offerFields(record: HandedOver | null, isConfirmed: boolean): Omit<OfferReport, "clusterId"> {
  if (record === null) return { handedOver: null };
  const { successorToken, ...handedOver } = record;
  return { handedOver, ...(successorToken && { successorToken }), isConfirmed };
}
