/** Plain words for the kinds of history entry, as `history` and the status page show them. Programs read the kind itself. */

const titles: ReadonlyMap<string, string> = new Map(
  Object.entries({
    bootstrap: "Cluster created",
    forceQuorum: "Quorum forced",
    raiseProtocol: "Cluster upgraded",
    addMember: "Node joined",
    updateMember: "Node changed",
    removeMember: "Node removed",
    maintenance: "Maintenance",
    createJoinToken: "Join token created",
    claimJoinToken: "Join token used",
    revokeJoinToken: "Join token revoked",

    schedule: "Switchover scheduled",
    unschedule: "Schedule canceled",
    startScheduled: "Switchover not started",
    handover: "Switchover started",
    cancelHandover: "Switchover canceled",
    release: "Primary stepped down",
    begin: "Choosing a primary",
    amendRecruit: "Failover changed",
    promote: "Primary chosen",
    grant: "Promotion allowed",
    marked: "Server promoted",
    opened: "Primary open",
    loss: "Lost WAL measured",
    permitRestart: "Primary restarting",
    claimRestart: "Primary restarted",

    pause: "Pause or resume",
    settings: "Timing changed",
    configure: "Configuration changed",
    durabilityMode: "Mode changed",
    beginSetChange: "Quorum standbys changing",
    settleSetChange: "Quorum standbys changed",
    recordSlots: "Slot lost",
    notice: "Notice",

    demoteCluster: "Cluster demoted",
    promoteCluster: "Cluster promoted",
    setUpstream: "Upstream changed",
    standbyLeader: "Standby leader chosen",
    upstreamTimeline: "Upstream failed over",

    startOperation: "Operation started",
    completeStep: "Operation ended",
    abortOperation: "Operation stopped",
    stopCluster: "Cluster stopped",
    commitGeneration: "Database replaced",

    poolerKey: "Proxy key changed",
    setRepository: "Backup settings changed",
    failBackupJob: "Backup job failed",
    rotationProgress: "Credentials replaced",
    dismissRotation: "Warnings dismissed",
  }),
);

/** A newer node may record a kind that this release does not know. Its entry's text still says what happened. */
export function eventTitle(kind: string): string {
  return titles.get(kind) ?? "Event";
}
