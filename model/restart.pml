/*
 * Restarts of the primary (docs/internals/protocol.md section 12), in place or as a standby. A machine can crash at any
 * step. One snapshot of the disk is taken at any step, and is restored any number of times, on the same machine or a clone.
 *
 * There is no clock: a lease ends at any time, and a wait for W ends only after it, as lease.pml shows. The leader has one
 * connection to the member, and a machine notices when it loses that connection. Each run of the server advances the LSN by 1.
 *
 * Property one_history: the timeline is only extended at its end.
 * Property shutdown_is_final: no WAL follows a shutdown that the log has recorded as the end of the token.
 * Property one_lease: no lease is running once the successor has been granted its own.
 *
 * small: -DRESTARTS=2
 * large: -DRESTARTS=5
 *
 * claim_repeats breaks one_history: a permit can be claimed twice.
 * permit_repeats breaks one_history: a repeated or older "permitRestart" issues a new permit.
 * ticket_ignores_boot breaks one_history: a ticket is valid on another machine.
 * old_ticket_kept breaks one_history: "prepare" does not delete an old ticket.
 * claim_after_begin breaks shutdown_is_final: a permit can be claimed after "begin".
 * claimed_permit_releases breaks one_lease: "begin" counts a claimed permit as a release.
 * boot_not_cleared breaks one_lease: the recorded boot survives the request for a permit.
 * clone_releases_at_once breaks one_lease: a standby releases a lease of another boot without waiting.
 * old_connection_kept breaks one_lease: the leader still reads a member's old connection after accepting a new one.
 * token_used_again breaks one_lease: a server that has restarted as a standby takes the lease of its old token.
 *
 * The code has no rule against this one (docs/concepts/guarantees.md lists it as an assumption):
 *
 * rollback_skips_prepare breaks one_history: a disk that was rolled back to a fresh ticket starts without "prepare".
 */
#include "common.pml"

mtype = { absent, primary, stopped, unbooted, down, restored, prepared, claiming, claimed, standby };

typedef Disk {
  byte lsn;
  bool isClean;         /* pg_control shows a clean shutdown as a primary */
  bool hasNote;         /* the note has this shutdown, and is not marked as claimed */
  byte leaseBoot;       /* promotedIn: the machine, or NONE */
  byte ticket           /* the machine that it was written on, or NONE */
}

#define SNAPSHOT 2
#define GONE 254        /* a process that has exited, and with it the ID of its claim */

Disk disk[3];
mtype machine[2] = { primary, absent };
bool lease[2];
byte timelineEnd = 1;

/* The machine whose agent is connected to the leader, and the proposals in flight. An LSN of 0 means none. */
byte connected;
byte sentPermit;
byte sentClaim, sentClaimBy = NONE;
bool isReleaseSent;
byte sentReleaseLsn;

/* The replicated state (src/control/server/restart-permit.ts). */
byte permit, claimBy = NONE;
bool hasBegun, isReleased;
byte releasedLsn;

#define SELF (_pid - 1)
#define OWN disk[SELF]
#define IN_OFFICE (!hasBegun && !isReleased)

inline copyDisk(to, from) {
  disk[to].lsn = disk[from].lsn;
  disk[to].isClean = disk[from].isClean;
  disk[to].hasNote = disk[from].hasNote;
  disk[to].leaseBoot = disk[from].leaseBoot;
  disk[to].ticket = disk[from].ticket
}

inline exitAgent() {
  WHEN(connected == SELF, connected = NONE);
  WHEN(sentClaimBy == SELF, sentClaimBy = GONE);
  WHEN(claimBy == SELF, claimBy = GONE)
}

inline endClaim() { sentClaim = 0; sentClaimBy = NONE }
inline endRelease() { isReleaseSent = false; sentReleaseLsn = 0 }

proctype host() {
end:
  do
  :: d_step { connected != SELF && machine[SELF] != absent && machine[SELF] != down && machine[SELF] != restored ->
       printf("machine %d connects to the leader\n", SELF);
       connected = SELF;
       WHEN(!BROKEN(old_connection_kept), sentPermit = 0; endClaim(); endRelease()) }
  :: d_step { connected == SELF && IN_OFFICE && (machine[SELF] == primary || machine[SELF] == standby && BROKEN(token_used_again)) ->
       printf("machine %d renews the lease\n", SELF);
       REACHED(renewal_after_last_restart, OWN.lsn > RESTARTS);
       REACHED(renewal_by_clone, SELF == 1);
       lease[SELF] = true }
  :: d_step { lease[SELF] ->
       printf("the lease of machine %d ends\n", SELF);
       lease[SELF] = false }

  /* The shutdown (src/agent/server-exit.ts, RestartInPlace.keepToken). */
  :: d_step { machine[SELF] == primary ->
       printf("machine %d shuts down cleanly at %d\n", SELF, OWN.lsn);
       lease[SELF] = false;
       OWN.isClean = true;
       machine[SELF] = stopped }
  :: d_step { machine[SELF] == stopped && connected == SELF ->
       printf("machine %d sends release with its shutdown position\n", SELF);
       isReleaseSent = true;
       sentReleaseLsn = OWN.lsn;
       machine[SELF] = prepared }
  :: d_step { machine[SELF] == stopped && OWN.lsn <= RESTARTS ->
       printf("machine %d clears the recorded boot\n", SELF);
       WHEN(!BROKEN(boot_not_cleared), OWN.leaseBoot = NONE);
       machine[SELF] = unbooted }
  :: d_step { machine[SELF] == unbooted ->
       printf("machine %d records its shutdown\n", SELF);
       OWN.hasNote = true;
       machine[SELF] = claiming }

  /* "prepare" and its vote-only agent (RestartInPlace.claim). */
  :: d_step { machine[SELF] == down || machine[SELF] == restored ->
       printf("machine %d runs prepare\n", SELF);
       WHEN(!BROKEN(old_ticket_kept), OWN.ticket = NONE);
       machine[SELF] = (OWN.isClean && OWN.hasNote -> claiming : prepared) }
  :: d_step { machine[SELF] == claiming && connected == SELF ->
       printf("machine %d sends permitRestart\n", SELF);
       sentPermit = OWN.lsn }
  :: d_step { machine[SELF] == claiming && connected == SELF ->
       printf("machine %d sends claimRestart\n", SELF);
       sentClaim = OWN.lsn;
       sentClaimBy = SELF }
  :: d_step { machine[SELF] == claiming && claimBy == SELF ->
       printf("machine %d learns that it has the permit\n", SELF);
       OWN.leaseBoot = SELF;
       OWN.hasNote = false;
       machine[SELF] = claimed }
  :: d_step { machine[SELF] == claimed ->
       printf("machine %d writes a ticket\n", SELF);
       OWN.ticket = SELF;
       machine[SELF] = prepared }

  /* The start (extension/primary_start.c). It may follow a claim that failed, or come without "prepare". */
  :: d_step { machine[SELF] == prepared || machine[SELF] == claiming || machine[SELF] == down ||
              machine[SELF] == restored && (OWN.ticket != SELF || BROKEN(rollback_skips_prepare)) ->
       if
       :: OWN.isClean && (OWN.ticket == SELF || OWN.ticket != NONE && BROKEN(ticket_ignores_boot)) ->
          printf("machine %d starts outside recovery at %d\n", SELF, OWN.lsn);
          REACHED(start_after_begin, hasBegun);
          CHECK(one_history, OWN.lsn == timelineEnd);
          CHECK(shutdown_is_final, releasedLsn == 0);
          OWN.lsn++;
          timelineEnd = OWN.lsn;
          machine[SELF] = primary
       :: else ->
          printf("machine %d starts as a standby\n", SELF);
          machine[SELF] = standby
       fi;
       exitAgent();
       OWN.isClean = false;
       OWN.hasNote = false;
       OWN.ticket = NONE }
  /* While this machine has the connection, the other cannot renew (`releasing` in src/control/failover/node.ts). */
  :: d_step { machine[SELF] == standby && connected == SELF && !isReleaseSent && !lease[SELF] &&
              (OWN.leaseBoot == SELF || !lease[1 - SELF] || BROKEN(clone_releases_at_once)) ->
       printf("machine %d sends release\n", SELF);
       isReleaseSent = true }

  /* Faults. */
  :: d_step { machine[SELF] != absent && machine[SELF] != restored ->
       printf("machine %d crashes\n", SELF);
       exitAgent();
       lease[SELF] = false;
       machine[SELF] = down }
  :: d_step { machine[SELF] != absent && disk[SNAPSHOT].lsn == 0 ->
       printf("a snapshot of machine %d is taken\n", SELF);
       copyDisk(SNAPSHOT, SELF) }
  :: d_step { (machine[SELF] == absent || machine[SELF] == down) && disk[SNAPSHOT].lsn != 0 ->
       printf("the snapshot is restored on machine %d\n", SELF);
       copyDisk(SELF, SNAPSHOT);
       machine[SELF] = restored }
  od
}

/* The Raft leader. */
init {
  atomic {
    disk[0].lsn = 1;
    disk[0].ticket = NONE;
    run host();
    run host()
  }
end:
  do
  :: d_step { sentPermit != 0 ->
       printf("permitRestart at %d is applied\n", sentPermit);
       WHEN(IN_OFFICE && (sentPermit > permit || BROKEN(permit_repeats)), permit = sentPermit; claimBy = NONE);
       sentPermit = 0 }
  :: d_step { sentClaim != 0 ->
       printf("claimRestart at %d is applied\n", sentClaim);
       REACHED(second_claim_refused, sentClaim == permit && claimBy != NONE && claimBy != sentClaimBy);
       WHEN((IN_OFFICE || hasBegun && BROKEN(claim_after_begin)) && sentClaim == permit && (claimBy == NONE || BROKEN(claim_repeats)),
            claimBy = sentClaimBy);
       endClaim() }
  :: d_step { isReleaseSent ->
       printf("release is applied\n");
       WHEN(!isReleased, isReleased = true; releasedLsn = sentReleaseLsn);
       endRelease();
       CHECK(shutdown_is_final, releasedLsn == 0 || releasedLsn == timelineEnd) }
  :: d_step { !hasBegun ->
       printf("begin commits\n");
       hasBegun = true;
       if
       :: permit != 0 && (claimBy == NONE || BROKEN(claimed_permit_releases)) ->
          REACHED(permit_counts_as_release, !isReleased);
          isReleased = true;
          releasedLsn = permit
       :: else
       fi;
       CHECK(shutdown_is_final, releasedLsn == 0 || releasedLsn == timelineEnd) }
  /* No renewal follows "begin". Without a release, the grant waits until both leases have ended. */
  :: d_step { hasBegun && isReleased ->
       printf("grant commits without a wait\n");
       REACHED(grant_after_release, releasedLsn == 0);
       CHECK(one_lease, !lease[0] && !lease[1]) }
  od
}
