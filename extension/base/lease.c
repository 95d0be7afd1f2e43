/*
 * lease.c
 *		The shared-memory lease, and the few values that are stored beside it.
 *
 * Only the supervisor writes the lease; every backend reads it. Permission to write depends on one atomic 64-bit word,
 * so a reader never sees a partial update. The word is the CLOCK_BOOTTIME deadline in nanoseconds, with its two lowest
 * bits replaced by `open` and by the index of the slot holding the other two clocks' deadlines. A new deadline is
 * written to the unused slot and then to the word, so a writer that stops halfway leaves the old deadline intact and
 * blocks no reader. 0 means expired and closed, the state at every server start.
 *
 * A lease is valid until its deadline, and open once ordinary sessions may write. The token changes only while the word
 * is 0. Backends do not compare tokens, but notice a change by `version`.
 *
 * Three clocks are needed. CLOCK_MONOTONIC stops during suspend and CLOCK_BOOTTIME does not. On some machines both stop
 * during a hypervisor pause, and only CLOCK_REALTIME is corrected afterwards. The holder uses whichever clock has
 * advanced most since the lease start, so a clock that stops or is set back cannot extend the lease while another runs.
 * A forward step of the wall clock expires the lease early, until the next renewal.
 */
#include "postgres.h"

#include <time.h>

#include "access/xact.h"
#include "fmgr.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "storage/shmem.h"
#include "utils/builtins.h"

#include "base/common.h"
#include "base/lease.h"
#include "base/settings.h"

typedef struct DeadlineSlot
{
	pg_atomic_uint64 monotonic_ns;
	pg_atomic_uint64 realtime_ns;
} DeadlineSlot;

typedef struct PgReplicaShared
{
	pg_atomic_uint64 word;		/* deadline by CLOCK_BOOTTIME with WORD_OPEN and WORD_SLOT */
	DeadlineSlot slots[2];
	pg_atomic_uint64 promise;	/* k, for sync_wait.c; in the lease's cache line, because each commit reads both */
	pg_atomic_uint64 drain_since;	/* arrivals.c; likewise, since each statement reads it */
	pg_atomic_uint64 version;	/* odd while token is being changed */
	pg_atomic_uint64 term;
	pg_atomic_uint64 index;
	pg_atomic_uint32 mode;		/* the cluster's, as of the last renewal */
	pg_atomic_uint32 allows_repair; /* repair.c; cleared when the lease is opened, expired or replaced */
	pg_atomic_uint32 startup_generation;	/* the last pg_replica.reload_generation that the startup process has read */
	pg_atomic_uint32 marker_database;	/* marker_guard.c */
	pg_atomic_uint32 marker_role;
	pg_atomic_uint64 logged_at_ns[REPEATING_LINES]; /* log_throttle.c */
	pg_atomic_uint64 logged_text[REPEATING_LINES];
	char		marker_key[MARKER_KEY_LENGTH + 1];
	pg_atomic_uint64 last_commit;	/* each commit writes it, so it is far from the lease's cache line */
} PgReplicaShared;

#define WORD_OPEN UINT64CONST(1)
#define WORD_SLOT UINT64CONST(2)
#define WORD_FLAGS (WORD_OPEN | WORD_SLOT)

#define CHECK_REUSE_MS 10

static PgReplicaShared *shared = NULL;

PG_FUNCTION_INFO_V1(pg_replica_startup_generation);

Size
pg_replica_lease_size(void)
{
	return sizeof(PgReplicaShared);
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_lease_attach(void)
{
	bool		found;

	shared = ShmemInitStruct("pg_replica", sizeof(PgReplicaShared), &found);
	if (!found)
	{
		memset(shared, 0, sizeof(PgReplicaShared));
		pg_atomic_init_u64(&shared->word, 0);
		for (int i = 0; i < 2; i++)
		{
			pg_atomic_init_u64(&shared->slots[i].monotonic_ns, 0);
			pg_atomic_init_u64(&shared->slots[i].realtime_ns, 0);
		}
		pg_atomic_init_u64(&shared->drain_since, 0);
		pg_atomic_init_u64(&shared->last_commit, InvalidXLogRecPtr);
		pg_atomic_init_u64(&shared->version, 0);
		pg_atomic_init_u64(&shared->term, 0);
		pg_atomic_init_u64(&shared->index, 0);
		pg_atomic_init_u32(&shared->mode, (uint32) MODE_UNKNOWN);
		pg_atomic_init_u32(&shared->allows_repair, 0);
		pg_atomic_init_u32(&shared->startup_generation, 0);
		pg_atomic_init_u64(&shared->promise, (uint64) Max(pg_replica_required_standbys, 0));
		pg_atomic_init_u32(&shared->marker_database, InvalidOid);
		pg_atomic_init_u32(&shared->marker_role, InvalidOid);
		for (int i = 0; i < REPEATING_LINES; i++)
		{
			pg_atomic_init_u64(&shared->logged_at_ns[i], 0);
			pg_atomic_init_u64(&shared->logged_text[i], 0);
		}
	}
}

bool
pg_replica_shared_memory_ready(void)
{
	return shared != NULL;
}

static uint64
read_clock(clockid_t clock)
{
	struct timespec now;

	/* This fails only if the kernel lacks the clock. Returning the maximum time keeps the fence closed. */
	if (clock_gettime(clock, &now) != 0)
		return PG_UINT64_MAX;
	return (uint64) now.tv_sec * UINT64CONST(1000000000) + (uint64) now.tv_nsec;
}

uint64
pg_replica_boottime_ns(void)
{
	return read_clock(CLOCK_BOOTTIME);
}

PgReplicaTimes
pg_replica_times(void)
{
	PgReplicaTimes now;

	now.boottime_ns = read_clock(CLOCK_BOOTTIME);
	now.monotonic_ns = read_clock(CLOCK_MONOTONIC);
	now.realtime_ns = read_clock(CLOCK_REALTIME);
	return now;
}

static inline uint64
time_left(uint64 deadline_ns, uint64 now_ns)
{
	return deadline_ns > now_ns ? deadline_ns - now_ns : 0;
}

/* Returns a consistent reading of the deadline and the open bit. If they keep changing, the lease counts as expired. */
static PgReplicaTimes
read_deadline(bool *open)
{
	PgReplicaTimes deadline = {0, 0, 0};

	*open = false;
	if (shared == NULL)
		return deadline;
	for (int attempt = 0; attempt < 1000; attempt++)
	{
		uint64		word = pg_atomic_read_u64(&shared->word);
		DeadlineSlot *slot = &shared->slots[(word & WORD_SLOT) != 0];
		uint64		monotonic_ns;
		uint64		realtime_ns;

		if (word == 0)
			return deadline;
		pg_read_barrier();
		monotonic_ns = pg_atomic_read_u64(&slot->monotonic_ns);
		realtime_ns = pg_atomic_read_u64(&slot->realtime_ns);
		pg_read_barrier();
		if (pg_atomic_read_u64(&shared->word) != word)
			continue;
		*open = (word & WORD_OPEN) != 0;
		deadline.boottime_ns = word & ~WORD_FLAGS;
		deadline.monotonic_ns = monotonic_ns;
		deadline.realtime_ns = realtime_ns;
		return deadline;
	}
	return deadline;
}

/*
 * True if no clock is within `margin_ns` of its deadline. The deadline is read first, since an earlier clock reading
 * would be stale.
 */
static bool
lasts(uint64 margin_ns, bool *open)
{
	PgReplicaTimes deadline = read_deadline(open);

	/* Without a lease no clock needs to be read. */
	if (deadline.boottime_ns == 0)
		return false;
	return time_left(deadline.boottime_ns, read_clock(CLOCK_BOOTTIME)) > margin_ns &&
		time_left(deadline.monotonic_ns, read_clock(CLOCK_MONOTONIC)) > margin_ns &&
		time_left(deadline.realtime_ns, read_clock(CLOCK_REALTIME)) > margin_ns;
}

bool
pg_replica_lease_valid(bool *open)
{
	return lasts(0, open);
}

bool
pg_replica_lease_is_open(void)
{
	bool		open;

	return pg_replica_lease_valid(&open) && open;
}

/*
 * Returns how much longer clients may wait for a renewal, or 0 if the lease is closed. The wait ends pg_replica.lease_wait
 * after the deadline. Safety does not depend on this limit, so only CLOCK_BOOTTIME is used. If a step of the wall clock expires
 * the lease, clients therefore wait for the next renewal instead of failing.
 */
uint64
pg_replica_lease_wait_left_ms(void)
{
	bool		open;
	uint64		limit_ns = read_deadline(&open).boottime_ns + pg_replica_lease_wait_ms * NANOS_PER_MILLI;

	if (!open || pg_replica_lease_wait_ms == 0)
		return 0;
	return time_left(limit_ns, pg_replica_boottime_ns()) / NANOS_PER_MILLI;
}

/* A number that changes with the token. It is in the lease's cache line. */
uint64
pg_replica_token_version(void)
{
	return pg_atomic_read_u64(&shared->version);
}

/*
 * Was the lease open and valid when PostgreSQL received the current statement? Returns false if uncertain. Use this at
 * statement start, never for a commit.
 *
 * Reading three clocks is the fence's main cost for a short statement, so one check is reused for statements that
 * closely follow it, judged by their start timestamps. Nested statements have no timestamp of their own and are always
 * checked. A backward step of the wall clock or a change of the word also forces a new check.
 */
bool
pg_replica_lease_open_for_statement(void)
{
	static uint64 checked_word = 0;
	static TimestampTz checked_at = 0;
	static TimestampTz last_statement = 0;
	TimestampTz received = GetCurrentStatementStartTimestamp();
	bool		is_next = received > last_statement;
	uint64		word = shared != NULL ? pg_atomic_read_u64(&shared->word) : 0;
	bool		open;

	last_statement = received;
	if ((word & WORD_OPEN) == 0)
		return false;
	if (is_next && word == checked_word && received - checked_at < CHECK_REUSE_MS * 1000)
		return true;
	checked_at = received;
	checked_word = lasts(CHECK_REUSE_MS * NANOS_PER_MILLI, &open) && open ? word : 0;
	return checked_word != 0;
}

/* When a switchover began to hold back new transactions, or 0. */
TimestampTz
pg_replica_drain_since(void)
{
	return shared != NULL ? (TimestampTz) pg_atomic_read_u64(&shared->drain_since) : 0;
}

void
pg_replica_set_drain_since(TimestampTz since)
{
	pg_atomic_write_u64(&shared->drain_since, (uint64) since);
}

/*
 * Reads the whole lease, for display and for the supervisor. If the token keeps changing, the result is expired and
 * closed, because a torn read must never look valid.
 */
PgReplicaLease
pg_replica_lease_read(void)
{
	PgReplicaLease lease = {{0, 0}, {0, 0, 0}, false};

	if (shared == NULL)
		return lease;
	for (int attempt = 0; attempt < 1000; attempt++)
	{
		uint64		before = pg_atomic_read_u64(&shared->version);

		pg_read_barrier();
		lease.token.term = pg_atomic_read_u64(&shared->term);
		lease.token.index = pg_atomic_read_u64(&shared->index);
		lease.deadline = read_deadline(&lease.open);
		pg_read_barrier();
		if ((before & 1) == 0 && pg_atomic_read_u64(&shared->version) == before)
			return lease;
	}
	memset(&lease, 0, sizeof(lease));
	return lease;
}

uint64
pg_replica_lease_remaining_ms(const PgReplicaLease *lease)
{
	PgReplicaTimes now = pg_replica_times();
	uint64		left_ns = time_left(lease->deadline.boottime_ns, now.boottime_ns);

	left_ns = Min(left_ns, time_left(lease->deadline.monotonic_ns, now.monotonic_ns));
	left_ns = Min(left_ns, time_left(lease->deadline.realtime_ns, now.realtime_ns));
	return left_ns / NANOS_PER_MILLI;
}

int
pg_replica_token_compare(PgReplicaToken a, PgReplicaToken b)
{
	if (a.term != b.term)
		return a.term < b.term ? -1 : 1;
	if (a.index != b.index)
		return a.index < b.index ? -1 : 1;
	return 0;
}

/*
 * Installs a new token. This allows no write yet: the lease is expired and closed until it is extended and opened. The word is
 * cleared first, so no reader sees the new token with the old deadline.
 */
void
pg_replica_lease_grant(PgReplicaToken token)
{
	pg_atomic_write_u64(&shared->word, 0);
	pg_atomic_write_u32(&shared->allows_repair, 0);
	pg_memory_barrier();
	pg_atomic_fetch_add_u64(&shared->version, 1);
	pg_atomic_write_u64(&shared->term, token.term);
	pg_atomic_write_u64(&shared->index, token.index);
	pg_atomic_fetch_add_u64(&shared->version, 1);
	pg_memory_barrier();
}

/*
 * Extends the lease until any clock is `duration_ns` past its reading in `stamp`. Stamps are ordered by CLOCK_BOOTTIME,
 * which cannot be set. A later stamp replaces all three deadlines; otherwise setting the wall clock back would leave
 * its deadline far in the future. The flag bits round the deadline down by at most 3 ns.
 */
void
pg_replica_lease_extend(const PgReplicaTimes *stamp, uint64 duration_ns)
{
	uint64		word = pg_atomic_read_u64(&shared->word);
	uint64		deadline_ns = (stamp->boottime_ns + duration_ns) & ~WORD_FLAGS;
	uint64		slot = (word & WORD_SLOT) ^ WORD_SLOT;

	if (deadline_ns <= (word & ~WORD_FLAGS))
		return;
	pg_atomic_write_u64(&shared->slots[slot != 0].monotonic_ns, stamp->monotonic_ns + duration_ns);
	pg_atomic_write_u64(&shared->slots[slot != 0].realtime_ns, stamp->realtime_ns + duration_ns);
	pg_write_barrier();
	pg_atomic_write_u64(&shared->word, deadline_ns | slot | (word & WORD_OPEN));
	pg_memory_barrier();
}

void
pg_replica_lease_open(void)
{
	pg_atomic_fetch_or_u64(&shared->word, WORD_OPEN);
	pg_atomic_write_u32(&shared->allows_repair, 0);
}

void
pg_replica_lease_allow_repair(void)
{
	pg_atomic_write_u32(&shared->allows_repair, 1);
}

bool
pg_replica_lease_allows_repair(void)
{
	return pg_atomic_read_u32(&shared->allows_repair) != 0;
}

void
pg_replica_lease_expire(void)
{
	pg_atomic_exchange_u64(&shared->word, 0);
	pg_atomic_write_u32(&shared->allows_repair, 0);
	pg_memory_barrier();
}

/*
 * Generates the secret by which the fence recognizes the agent's session, which must write the marker before the lease is open.
 * Each start of the supervisor replaces the key.
 */
const char *
pg_replica_new_marker_key(void)
{
	uint8		bytes[MARKER_KEY_LENGTH / 2];

	if (!pg_strong_random(bytes, sizeof(bytes)))
		ereport(FATAL,
				(errcode(ERRCODE_INTERNAL_ERROR),
				 errmsg("pg_replica: could not generate the key of the marker session"),
				 errdetail("The system's random number source failed.")));
	hex_encode((const char *) bytes, sizeof(bytes), shared->marker_key);
	shared->marker_key[MARKER_KEY_LENGTH] = '\0';
	pg_memory_barrier();
	return shared->marker_key;
}

/* Compares in constant time. An unset key never matches. */
bool
pg_replica_marker_key_matches(const char *key)
{
	uint8		difference = 0;

	if (shared == NULL || shared->marker_key[0] == '\0' || key == NULL || strlen(key) != MARKER_KEY_LENGTH)
		return false;
	for (int i = 0; i < MARKER_KEY_LENGTH; i++)
		difference |= (uint8) (key[i] ^ shared->marker_key[i]);
	return difference == 0;
}

void
pg_replica_acknowledge_generation(int generation)
{
	if (shared != NULL)
		pg_atomic_write_u32(&shared->startup_generation, (uint32) generation);
}

int
pg_replica_acknowledged_generation(void)
{
	return (int) pg_atomic_read_u32(&shared->startup_generation);
}

void
pg_replica_publish_promise(int required_standbys)
{
	uint64		promise;

	if (shared == NULL)
		return;
	promise = pg_atomic_read_u64(&shared->promise);
	if ((uint32) promise != (uint32) required_standbys)
		pg_atomic_write_u64(&shared->promise, ((promise >> 32) + 1) << 32 | (uint32) required_standbys);
}

uint64
pg_replica_published_promise(void)
{
	return shared != NULL ? pg_atomic_read_u64(&shared->promise) : 0;
}

void
pg_replica_publish_mode(int mode)
{
	pg_atomic_write_u32(&shared->mode, (uint32) mode);
}

int
pg_replica_cluster_mode(void)
{
	int			mode = shared != NULL ? (int) pg_atomic_read_u32(&shared->mode) : MODE_UNKNOWN;

	return mode != MODE_UNKNOWN ? mode : pg_replica_synchronous;
}

void
pg_replica_note_marker_place(Oid database, Oid role)
{
	if (shared == NULL)
		return;
	pg_atomic_write_u32(&shared->marker_database, database);
	pg_atomic_write_u32(&shared->marker_role, role);
}

/* The database in which the marker was last written; InvalidOid if none was written since server start. */
Oid
pg_replica_marker_database(void)
{
	return shared != NULL ? pg_atomic_read_u32(&shared->marker_database) : InvalidOid;
}

/* The role that last wrote the marker. */
Oid
pg_replica_marker_role(void)
{
	return shared != NULL ? pg_atomic_read_u32(&shared->marker_role) : InvalidOid;
}

/*
 * Should a repeating line be logged now? The state is shared because each connection attempt is a separate process. A
 * race between two processes only duplicates a log line.
 */
bool
pg_replica_log_is_due(int line, uint64 text, uint64 interval_ns)
{
	uint64		now = pg_replica_boottime_ns();

	if (shared == NULL)
		return true;
	if (pg_atomic_read_u64(&shared->logged_text[line]) == text &&
		now - pg_atomic_read_u64(&shared->logged_at_ns[line]) < interval_ns)
		return false;
	pg_atomic_write_u64(&shared->logged_text[line], text);
	pg_atomic_write_u64(&shared->logged_at_ns[line], now);
	return true;
}

void
pg_replica_require_shared_memory(void)
{
	if (shared == NULL)
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("pg_replica must be loaded at server start"),
				 errhint("Add pg_replica to shared_preload_libraries and restart the server.")));
}

/* pg_replica.startup_generation(): the last pg_replica.reload_generation that the startup process has read. */
Datum
pg_replica_startup_generation(PG_FUNCTION_ARGS)
{
	pg_replica_require_shared_memory();
	PG_RETURN_INT32(pg_replica_acknowledged_generation());
}

void
pg_replica_note_commit(XLogRecPtr end)
{
	uint64		known = pg_atomic_read_u64(&shared->last_commit);

	/* A failed exchange updates `known`. */
	while (known < end && !pg_atomic_compare_exchange_u64(&shared->last_commit, &known, end))
		;
}

XLogRecPtr
pg_replica_last_commit(void)
{
	return pg_atomic_read_u64(&shared->last_commit);
}
