/*
 * Quorum mode (docs/internals/protocol.md sections 3 and 6): failovers and any number of changes of the synchronous set,
 * beginning with the change from no set. The leader may ask for every set and k that the log accepts, which includes the
 * choices of set-change.ts and of the quorum rules.
 *
 * The model follows one commit, which can be made at any step, so it stands for every commit. Other WAL only makes
 * positions less equal, and the model lets any of the equal nodes win. Some steps are joined or implicit:
 * - A crashed or partitioned node takes no step. Its WAL is flushed, and a crashed primary never acts under its token again.
 * - "begin", the pledges and "promote" are one step. Taking the first two earlier would only prevent other steps.
 * - The primary installs the newest list. If its agent lags behind the log, the later changes could as well commit later.
 * - A rejoin is one step, because the node reports no position meanwhile.
 * - Only the newest granted holder acknowledges commits, as lease.pml and fence.pml show. It may do so until the next grant,
 *   unless the election has used a bound, which is read only after the lease has ended.
 * - A node with a bound does not pledge. Every node that has not reported may have one, since fewer bounds only help less.
 * - WAL that a standby fetches from another node is WAL that it could have received from the primary.
 *
 * Any one disk can lose the end of its WAL. Its node restarts, and nobody knows of the loss. That is modelled just before an
 * election, since the node can only get the WAL back in between. A restarted node counts once all members have answered, or
 * once the silent ones are given up. The latter is a second failure, so only nodes with sound disks count that way here.
 *
 * Property no_lost_commit: every new primary has each commit that was acknowledged under the guarantee, or that the
 * primary had acknowledged when the guarantee began.
 * Property no_lost_read: every new primary has each commit that an earlier one inherited and opened with.
 *
 * small: -DNODES=3 -DFAILOVERS=1
 * small: -DNODES=3 -DFAILOVERS=2
 * small: -DNODES=4 -DFAILOVERS=1
 * large: -DNODES=5 -DFAILOVERS=1
 *
 * too_few_positions breaks no_lost_commit: an election needs one position fewer than N - k.
 * former_primary_suffices breaks no_lost_commit: the report of any earlier primary is enough for an election.
 * offer_suffices breaks no_lost_commit: the end of the last primary's WAL files proves that a standby has every commit.
 * own_position_suffices breaks no_lost_commit: the last primary's position is enough without the other members' answers.
 * own_position_counts breaks no_lost_commit: the last primary's position is one of N - k without the other members' answers.
 * restarted_standby_counts breaks no_lost_commit: a restarted standby is one of N - k without the other members' answers.
 * no_pledge breaks no_lost_commit: a standby keeps streaming from the old primary after its report.
 * markers_not_ranked breaks no_lost_commit: positions compare by their LSNs alone.
 * absent_nodes_lack_marker breaks no_lost_commit: a promotion counts as unopened if too few reports show its marker.
 * any_node_may_win breaks no_lost_commit: the election passes over nodes whose reports it needs.
 * one_disk_outweighs breaks no_lost_commit: a restarted node helps to pass over a higher position.
 * bound_not_reached breaks no_lost_commit: a node with a bound counts although the winner is behind that bound.
 * bound_during_lease breaks no_lost_commit: a node reads its bound while the old primary can still acknowledge commits.
 * opened_holder_has_bound breaks no_lost_commit: a primary that has opened gives the position at which it was chosen.
 * no_union breaks no_lost_commit: during a change, elections use only the new set.
 * larger_k breaks no_lost_commit: during a change, elections use the larger k.
 * target_kept breaks no_lost_commit: a change continues towards a set without the new primary.
 * settled_without_proof breaks no_lost_commit: a change is settled before the new set has the earlier WAL.
 * settled_under_old_version breaks no_lost_commit: the proof of one change settles a later one.
 * list_not_verified breaks no_lost_commit: a WAL sender may still use the previous list after the proof.
 * no_read_barrier breaks no_lost_commit: a restarted agent installs a list from an outdated state.
 * opens_without_list breaks no_lost_commit: a new primary opens before it has installed its list.
 * opens_without_proof breaks no_lost_read: a new primary opens before the standbys have its marker.
 * rejoining_counts breaks no_lost_commit: a node reports a position after it has discarded its WAL.
 * copy_not_completed breaks no_lost_commit: a copy of another standby is not completed with the primary's WAL.
 */
#include "common.pml"

/* Sets of nodes and of tokens are bit masks, also in a trace: 5 is the nodes 0 and 2. They allow 5 nodes and 3 failovers. */
#define BIT(n) (1 << (n))
#define HAS(set, n) (((set) >> (n)) & 1)
#define SIZE(set) (HAS(set, 0) + HAS(set, 1) + HAS(set, 2) + HAS(set, 3) + HAS(set, 4))

/* So is a node's WAL, with two bits for each token. Comparing two as numbers compares their markers and then their LSNs. */
#define MARKER(token) BIT(2 * (token))
#define COMMIT(token) BIT(2 * (token) + 1)
#define ANY_COMMIT 170
#define HAS_COMMIT(node) ((wal[node] & ANY_COMMIT) != 0)
#define MARKERS(records) ((records) & ~ANY_COMMIT)

/* The replicated state (src/control/consensus/state.ts, src/control/durability/rules.ts). Tokens count from 0. */
byte current, granted;
byte holder[FAILOVERS + 1];
byte marked = BIT(0), opened = BIT(0);
byte members, acks;
byte target, targetAcks;
byte inForceSince = NONE;

/* Each node's disk. `newest` is the newest token that it has pledged, followed or held. */
byte wal[NODES] = MARKER(0);
byte newest[NODES];
/* The node that has lost the commit, until it has it again. */
byte badDisk = NONE;

/* The newest granted holder (src/agent/server/sync-standbys.ts). */
byte list, listAcks;
byte previous, previousAcks;  /* the list before that, kept only for the broken rules that use it */
bool proofFollowsCommit, isProven = true;
bool isOpen = true;
bool hasLease = true;

/* What clients know of the commit. */
mtype = { unwritten, written, acknowledgedEarly, read, acknowledged, givenUp };
mtype commit = unwritten;

/* Used within one step. They have these values between steps, so that they add no states. */
byte node, token, lost, reports, bounds, set, k, nodes, position[NODES];
byte each = NODES;

#define PRIMARY holder[granted]
#define SERVES(t) (newest[holder[t]] == (t))
#define HAS_MARKER(n) ((wal[n] & MARKER(granted)) != 0)
#define WANTED (target != 0 -> target : members)
#define WANTED_ACKS (target != 0 -> targetAcks : acks)
#define IS_INSTALLED (list == WANTED && listAcks == WANTED_ACKS)

/* The properties are checked at each grant, so nothing needs to follow the last one. */
#define GOES_ON (granted < FAILOVERS)

/* Sets `nodes` to those for which the condition, an expression of `each`, holds. */
#define FILTER(condition) nodes = 0; for (each : 0 .. NODES - 1) { WHEN(condition, nodes = nodes | BIT(each)) }

/* Whether enough standbys of a list are among `nodes`. */
#define CONFIRM(names, needed) (SIZE(nodes & (names) & ~BIT(PRIMARY)) >= (needed))

/* Chooses any set of nodes that has this one. */
inline chooseWith(chosen, one) {
  select(chosen : 0 .. BIT(NODES - 1) - 1);
  chosen = chosen % BIT(one) + BIT(one) + chosen / BIT(one) * BIT(one + 1)
}

/* ---- changes of the set ---- */

/* Any set and k that checkProposedSet accepts. */
inline chooseSet(owner) {
  chooseWith(set, owner);
  WHEN(SIZE(set) > 1, select(k : 1 .. SIZE(set) - 1));
  skip
}

inline changingTo() {
  printf("a change begins, to the set %d with k = %d\n", set, k);
  REACHED(change_redirected, target != 0 && target != set);
  acks = (members == 0 -> k : (BROKEN(larger_k) -> MAX(acks, k) : MIN(acks, k)));
  members = (BROKEN(no_union) -> set : members | set);
  target = set;
  targetAcks = k;
  set = 0;
  k = 0
}

inline keepList() { WHEN(BROKEN(list_not_verified) || BROKEN(no_read_barrier), previous = list; previousAcks = listAcks) }

inline installList() {
  keepList();
  list = WANTED;
  listAcks = WANTED_ACKS;
  proofFollowsCommit = HAS_COMMIT(PRIMARY);
  isProven = false
}

/* ---- the election (src/control/failover/election) ---- */

/* judge in admit.ts: the node with the bad disk counts only if every member vouches for the winner, or by the broken rule. */
#define ANSWERS(found) (BROKEN(one_disk_outweighs) -> (found) | reports : (found))
#define TRUSTED(found, isExempt) (badDisk == NONE || (isExempt) || (members & ~ANSWERS(found)) == 0 -> (found) : (found) & ~BIT(badDisk))
#define IS_EXEMPT (badDisk == PRIMARY -> BROKEN(own_position_counts) : BROKEN(restarted_standby_counts))

/* shortfall in suffice.ts */
#define SUFFICE(found) \
  (HAS(TRUSTED(found, BROKEN(own_position_suffices)), PRIMARY) || HAS(found, holder[0]) && BROKEN(former_primary_suffices) || \
   wal[node] >= wal[PRIMARY] && BROKEN(offer_suffices) || \
   SIZE(TRUSTED(found, IS_EXEMPT)) + (BROKEN(too_few_positions) -> 1 : 0) >= SIZE(members) - acks)

/* withoutUnopened in admit.ts: WAL of a promotion that cannot have opened does not count. */
inline provePositions() {
  for (each : 0 .. NODES - 1) { position[each] = wal[each] }
  token = current;
  do
  :: token == 0 -> break
  :: else ->
     FILTER(HAS(members, each) && each != holder[token] &&
            (HAS(reports, each) -> wal[each] >= MARKER(token) : !BROKEN(absent_nodes_lack_marker)));
     if
     :: HAS(marked, token) && !HAS(opened, token) && inForceSince < token && SIZE(nodes) < acks ->
        for (each : 0 .. NODES - 1) {
          WHEN(position[each] / MARKER(token) > 0 && position[each] / MARKER(token) < 4, position[each] = position[each] % MARKER(token))
        }
     :: else
     fi;
     token--
  od;
  skip
}

/* The bound of a holder that has not opened is the position at which it was chosen (src/agent/failover/wal-bound.ts). */
#define BOUND(n) ((n) == PRIMARY && (!isOpen || BROKEN(opened_holder_has_bound)) -> wal[n] & (MARKER(granted) - 1) | MARKER(0) : wal[n])

/* Unless the positions in `found` suffice, adds the bounds that `node` has reached. Clears `reports` if those are too few. */
inline requireEnough(found) {
  if
  :: SUFFICE(found)
  :: else ->
     bounds = found;
     FILTER(HAS(members & ~reports, each) && (BOUND(each) <= position[node] || BROKEN(bound_not_reached)));
     WHEN(!SUFFICE(bounds | nodes), reports = 0; nodes = 0);
     bounds = nodes
  fi
}

/* chooseInQuorumMode in choose.ts. Clears `reports` unless `node` may win with them. Without a set, any node may. */
inline judgeElection() {
  if
  :: members == 0
  :: else ->
     provePositions();
     FILTER(HAS(reports, each) && position[each] > position[node] &&
            (MARKERS(wal[each]) == MARKERS(wal[node]) || !BROKEN(markers_not_ranked)));
     if
     :: nodes == 0 ->
        requireEnough(reports & members);
        REACHED(unopened_marker_ignored, reports != 0 && position[node] < wal[node])
     :: else ->
        FILTER(HAS(reports & members, each) && wal[each] <= position[node]);
        if
        :: inForceSince == NONE -> reports = 0
        :: inForceSince != NONE && BROKEN(any_node_may_win) -> WHEN(!SUFFICE(reports & members), reports = 0)
        :: else -> requireEnough(nodes); REACHED(node_passed_over, reports != 0)
        fi
     fi;
     for (each : 0 .. NODES - 1) { position[each] = 0 }
     nodes = 0
  fi
}

/* A primary that has committed alone can lose the only copy. */
inline judgeBadDisk() {
  FILTER(HAS(members, each) && HAS_COMMIT(each));
  if
  :: badDisk != NONE && !HAS_COMMIT(node) && nodes == 0 ->
     printf("the set has lost its only copy of the commit\n");
     commit = givenUp
  :: else ->
     REACHED(commit_survives_bad_primary, commit == acknowledged && badDisk == PRIMARY);
     REACHED(commit_survives_bad_standby, commit == acknowledged && badDisk != NONE && badDisk != PRIMARY)
  fi;
  nodes = 0
}

inline promote() {
  printf("the nodes %d pledge and report, and node %d is chosen\n", reports, node);
  REACHED(election_during_change, target != 0 && commit == acknowledged && !HAS(reports, PRIMARY));
  REACHED(standby_counted_by_bound, commit == acknowledged && bounds != 0 && !HAS(bounds, PRIMARY));
  REACHED(unopened_holder_counted_by_bound, commit == acknowledged && HAS(bounds, PRIMARY) && !isOpen);
  WHEN(bounds != 0 && !BROKEN(bound_during_lease), hasLease = false);
  bounds = 0;
  current++;
  holder[current] = node;
  for (each : 0 .. NODES - 1) {
    WHEN(HAS(reports, each) && (each == node || each == PRIMARY || !BROKEN(no_pledge)), newest[each] = current)
  }
  /* A primary that has lost WAL has crashed. */
  WHEN(lost != 0 && badDisk == PRIMARY, newest[badDisk] = current);
  /* promotedIn */
  WHEN(!HAS(target, node) && !BROKEN(target_kept), target = 0; targetAcks = 0);
  /* No election follows the last one. Forgetting the set only saves states. */
  WHEN(current == FAILOVERS, members = 0; acks = 0; target = 0; targetAcks = 0; opened = 0; badDisk = NONE)
}

/* A disk loses the commit and any later records, and perhaps the markers before it once `opened` is committed. */
inline maybeLoseWal() {
  if
  :: true
  :: badDisk == NONE && (commit == acknowledged || commit == read) ->
     select(node : 0 .. NODES - 1);
     if
     :: HAS_COMMIT(node) ->
        badDisk = node;
        lost = wal[node] & ~((wal[node] & ANY_COMMIT) - 1);
        if
        :: lost != wal[node] - MARKER(0) && HAS(opened, granted) -> lost = wal[node] - MARKER(0)
        :: true
        fi;
        wal[node] = wal[node] - lost;
        printf("node %d loses the end of its WAL\n", node)
     :: else
     fi
  fi
}

active proctype leader() provided (GOES_ON) {
end:
  do
  :: atomic { current == granted ->
       chooseSet(PRIMARY);
       d_step { changingTo() } }
  :: atomic { current < FAILOVERS ->
       maybeLoseWal();
       /* The standbys of the first primary are alike, so it is enough that one of them can win. */
       select(node : 0 .. (current == 0 -> 1 : NODES - 1));
       chooseWith(reports, node);
       d_step { judgeElection(); skip }
       if
       /* Without an election, take the loss back. It can as well happen before the next attempt. */
       :: reports == 0 -> WHEN(lost != 0, wal[badDisk] = wal[badDisk] + lost; badDisk = NONE)
       :: reports != 0 ->
          d_step { judgeBadDisk() }
          /* Under the second_site rule, "promote" carries a set change, and a node outside the old set can win.
           * The last election's change would have no effect. */
          REACHED(outsider_chosen, members != 0 && !HAS(members, node));
          if
          :: members == 0 || HAS(members, node) || current == FAILOVERS - 1
          :: members != 0 && current < FAILOVERS - 1 -> chooseSet(node); d_step { changingTo() }
          fi;
          skip;
          d_step { promote() }
       fi;
       reports = 0;
       lost = 0;
       node = 0 }
  :: d_step { granted < current ->
       printf("node %d is granted the lease and installs its list\n", holder[current]);
       REACHED(commit_survives_failover, commit == acknowledged && holder[current] != PRIMARY);
       REACHED(commit_survives_all_failovers, commit == acknowledged && current == FAILOVERS && (wal[holder[current]] & COMMIT(0)));
       granted = current;
       CHECK(no_lost_commit, commit != acknowledged || HAS_COMMIT(PRIMARY));
       CHECK(no_lost_read, commit != read || HAS_COMMIT(PRIMARY));
       installList();
       keepList();
       WHEN(BROKEN(opens_without_list), list = 0; listAcks = 0);
       isOpen = false;
       hasLease = true }
  od
}

/* asPrimary in src/control/failover/node.ts. An entry is refused unless its token is current. */
active proctype primary() provided (GOES_ON) {
end:
  do
  :: d_step { SERVES(granted) && !HAS_MARKER(PRIMARY) ->
       printf("the primary writes its marker\n");
       wal[PRIMARY] = wal[PRIMARY] | MARKER(granted) }
  :: d_step { current == granted && HAS_MARKER(PRIMARY) && !HAS(marked, granted) ->
       printf("marked commits\n");
       marked = marked | BIT(granted) }
  :: d_step { current == granted && !IS_INSTALLED ->
       printf("the primary installs the list %d with k = %d\n", WANTED, WANTED_ACKS);
       installList() }
  /* Otherwise a restarted agent only sets and proves the same list again. */
  :: d_step { SERVES(granted) && BROKEN(no_read_barrier) ->
       printf("the agent restarts, and installs the previous list\n");
       list = previous;
       listAcks = previousAcks }
  :: d_step { SERVES(granted) && HAS_MARKER(PRIMARY) && !isProven ->
       FILTER(HAS_MARKER(each) && (HAS_COMMIT(each) || !proofFollowsCommit));
       WHEN(CONFIRM(list, listAcks), printf("the list is proven\n"); isProven = true; proofFollowsCommit = false);
       nodes = 0 }
  :: d_step { SERVES(granted) && hasLease && HAS_MARKER(PRIMARY) && !isOpen && (isProven || BROKEN(opens_without_proof)) ->
       printf("the primary opens\n");
       isOpen = true;
       WHEN(inForceSince != NONE && HAS_COMMIT(PRIMARY) && commit != acknowledged && commit != givenUp,
            REACHED(inherited_commit_read, true); commit = read) }
  :: d_step { current == granted && isOpen && !HAS(opened, granted) ->
       printf("opened commits\n");
       marked = marked | BIT(granted);
       opened = opened | BIT(granted) }
  :: d_step { current == granted && HAS(opened, granted) && target != 0 &&
              (IS_INSTALLED || BROKEN(settled_under_old_version)) && (isProven || BROKEN(settled_without_proof)) ->
       printf("the change is settled\n");
       REACHED(set_shrinks_after_commit, commit == acknowledged && target != members);
       REACHED(k_grows_after_commit, commit == acknowledged && targetAcks > acks);
       members = target;
       acks = targetAcks;
       target = 0;
       targetAcks = 0;
       WHEN(inForceSince == NONE, inForceSince = granted);
       WHEN(commit == acknowledgedEarly && HAS_COMMIT(PRIMARY), commit = acknowledged) }
  :: d_step { SERVES(granted) && isOpen && commit == unwritten ->
       printf("the primary writes the commit\n");
       wal[PRIMARY] = wal[PRIMARY] | COMMIT(granted);
       commit = written }
  :: d_step { SERVES(granted) && hasLease && commit == written && (wal[PRIMARY] & COMMIT(granted)) ->
       FILTER(HAS_COMMIT(each));
       if
       :: CONFIRM(list, listAcks) || CONFIRM(previous, previousAcks) && BROKEN(list_not_verified) ->
          printf("the commit is acknowledged\n");
          REACHED(acknowledged_after_election, granted < current && inForceSince != NONE);
          commit = (inForceSince == NONE -> acknowledgedEarly : acknowledged)
       :: else
       fi;
       nodes = 0 }
  od
}

#define SELF (_pid - 2)
#define UPSTREAM wal[holder[token]]
#define MISSING (UPSTREAM & ~wal[SELF])

/* A standby may lag behind the log, so it can turn to any marked primary that its record does not rule out. */
active [NODES] proctype standby() provided (GOES_ON) {
end:
  do
  :: atomic {
       select(token : 0 .. FAILOVERS);
       if
       :: HAS(marked, token) && SERVES(token) && token >= newest[SELF] && holder[token] != SELF ->
          if
          :: d_step { (wal[SELF] & ~UPSTREAM) == 0 && MISSING != 0 ->
               printf("node %d receives a record under token %d\n", SELF, token);
               wal[SELF] = wal[SELF] | (MISSING & -MISSING) }
          :: d_step { printf("node %d is rewound or copied under token %d\n", SELF, token);
               REACHED(diverged_node_rewound, (wal[SELF] & ~UPSTREAM) != 0);
               if
               :: BROKEN(rejoining_counts) -> wal[SELF] = 0
               :: BROKEN(copy_not_completed) ->
                  for (each : 0 .. NODES - 1) {
                    WHEN(each != SELF && each != holder[token] && (wal[each] & MARKER(token)), wal[SELF] = wal[each])
                  }
                  skip
               :: else -> wal[SELF] = UPSTREAM
               fi }
          fi;
          WHEN(badDisk == SELF && HAS_COMMIT(SELF), badDisk = NONE);
          newest[SELF] = token
       :: else
       fi;
       token = 0 }
  od
}
