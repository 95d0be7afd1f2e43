/*
 * stream_wait.c
 *		Keeps the consumers of logical slots from getting ahead of the standbys.
 *
 * PostgreSQL decodes WAL as soon as it is flushed locally, so a consumer could receive transactions that a failover then loses.
 * This file sits between a backend and its socket, and delays each message until the WAL behind it is replicated:
 *
 * - A logical WAL sender's changes, and its keepalives, whose positions consumers confirm too.
 * - The result of CREATE_REPLICATION_SLOT, whose position and snapshot are the start of a consumer's initial copy.
 * - The result of a statement that calls one of the SQL decoding functions.
 *
 * In asynchronous mode the wait is limited, so a consumer can still get ahead. resume_check.c detects that afterwards.
 */
#include "postgres.h"

#include <poll.h>

#include "access/xlog.h"
#include "libpq/auth.h"
#include "libpq/libpq.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "port/pg_bswap.h"
#include "postmaster/interrupt.h"
#include "replication/slot.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/ipc.h"
#include "storage/latch.h"
#include "utils/fmgroids.h"
#include "utils/guc.h"

#include "base/common.h"
#include "base/lease.h"
#include "fence/fence_state.h"
#include "fence/lapse.h"
#include "wal/copy_guard.h"
#include "wal/resume_check.h"
#include "wal/stream_wait.h"
#include "wal/successors.h"

#define MAX_POLL_MS 20

/* Lets the standbys confirm the last commits before a switchover. A shutdown waits for logical WAL senders. */
#define FENCED_WAIT_MS 100

static ClientAuthentication_hook_type previous_authentication = NULL;
static const PQcommMethods *previous_methods = NULL;
static PQcommMethods methods;

/* The stream of the current START_REPLICATION. */
typedef struct LogicalStream
{
	bool		crosses_switch; /* its slot was behind a timeline switch */
	XLogRecPtr	logged;			/* the result of pg_replica_log_consumer(), if it has been called */
	XLogRecPtr	offered;		/* the highest position that the consumer can have from this server's history */
} LogicalStream;

static LogicalStream stream;

/* Whether the client's current request calls a decoding function, and whether its first row has been released. */
static bool is_decoding = false;
static bool has_sent_row = false;

/* ---- waiting ---- */

static bool
is_streaming(void)
{
	return MyWalSnd != NULL && MyWalSnd->state != WALSNDSTATE_STARTUP;
}

/* A waiting WAL sender reads no input, and would keep its slot from being dropped or used after its consumer has left. */
static void
check_consumer(void)
{
	struct pollfd client = {.fd = MyProcPort->sock, .events = POLLRDHUP};

	if (poll(&client, 1, 0) > 0)
		ClientConnectionLost = InterruptPending = true;
}

/* Returns false if the fence gives up on the lease before `lsn` is replicated, or if a cancel arrives that is being held off. */
bool
pg_replica_await_replicated(XLogRecPtr lsn)
{
	static XLogRecPtr released = InvalidXLogRecPtr;
	int			fenced_ms = 0;
	bool		has_waited = false;
	bool		open;

	for (int poll_ms = 1; released < lsn; poll_ms = Min(poll_ms + 1, MAX_POLL_MS))
	{
		released = pg_replica_sendable_lsn();
		fenced_ms = pg_replica_lease_valid(&open) || pg_replica_may_await_lease() ? 0 : fenced_ms + poll_ms;
		if (released >= lsn || fenced_ms > FENCED_WAIT_MS || (QueryCancelPending && QueryCancelHoldoffCount > 0))
			break;
		/* Earlier messages need not wait. A lost connection is noticed by the interrupt check. */
		if (is_streaming())
			(void) pq_flush_if_writable();
		(void) WaitLatch(MyLatch, WL_LATCH_SET | WL_TIMEOUT | WL_EXIT_ON_PM_DEATH, poll_ms, PG_WAIT_EXTENSION);
		ResetLatch(MyLatch);
		if (am_walsender && poll_ms == MAX_POLL_MS)
			check_consumer();
		CHECK_FOR_INTERRUPTS();

		/*
		 * A change of the synchronous standbys, which may end this wait, is complete only when all WAL senders have
		 * read it.
		 */
		if (ConfigReloadPending && is_streaming())
		{
			ConfigReloadPending = false;
			ProcessConfigFile(PGC_SIGHUP);
			SyncRepInitConfig();
		}
		has_waited = true;
	}
	/* The caller may be about to sleep, and must not miss a wakeup that was consumed here. */
	if (has_waited)
		SetLatch(MyLatch);
	return released >= lsn;
}

void
pg_replica_end_fenced_stream(void)
{
	ereport(FATAL,
			(errcode(ERRCODE_ADMIN_SHUTDOWN),
			 errmsg("terminating logical replication because this node does not hold the primary lease"),
			 errhint("Connect to the current primary.")));
}

/* ---- WAL senders ---- */

static bool
holds_logical_slot(void)
{
	return MyReplicationSlot != NULL && SlotIsLogical(MyReplicationSlot);
}

/*
 * pg_recvlogical resumes at the slot's position, but goes on confirming the highest one that it has ever seen. If that is from
 * discarded WAL, its next connection would skip changes, so the slot is taken back to what this server has sent.
 */
static void
limit_confirmation(void)
{
	ReplicationSlot *slot = MyReplicationSlot;
	XLogRecPtr	limit;

	if (!holds_logical_slot() || !is_streaming() || RecoveryInProgress())
		return;
	limit = Max(stream.offered, MyWalSnd->sentPtr);
	if (slot->data.confirmed_flush <= limit ||
		(!stream.crosses_switch && slot->data.confirmed_flush <= pg_replica_flushed_lsn()))
		return;
	SpinLockAcquire(&slot->mutex);
	slot->data.confirmed_flush = limit;
	SpinLockRelease(&slot->mutex);
	ReplicationSlotMarkDirty();
}

static void
limit_confirmation_at_exit(int code, Datum arg)
{
	limit_confirmation();
}

static void
begin_stream(void)
{
	static bool is_registered = false;
	XLogRecPtr	requested = pg_replica_requested_lsn();

	if (RecoveryInProgress())
		pg_replica_refuse_streaming_copy();
	stream.logged = InvalidXLogRecPtr;
	stream.offered = Max(requested, MyReplicationSlot->data.confirmed_flush);
	stream.crosses_switch = !RecoveryInProgress() && pg_replica_check_resume(requested);
	/* Registered this late so that it runs before the slot is released. */
	if (!is_registered)
		before_shmem_exit(limit_confirmation_at_exit, 0);
	is_registered = true;
}

/* Data ('w') and keepalive ('k') messages both begin with a WAL position. */
static void
hold_stream_message(const char *body)
{
	XLogRecPtr	lsn;

	memcpy(&lsn, body + 1, sizeof(lsn));
	lsn = pg_ntoh64(lsn);
	stream.offered = Max(stream.offered, lsn);
	/* A temporary slot's consumer has to start afresh after a failover anyway. */
	if (MyReplicationSlot->data.persistency != RS_PERSISTENT || RecoveryInProgress())
		return;
	if (XLogRecPtrIsInvalid(stream.logged) && pg_replica_await_lease(pg_replica_fence_state(false)) == FENCE_CLEAR)
		stream.logged = pg_replica_log_consumer();
	/* A change carries its own position, but is sent for the commit record, which begins at sentPtr. */
	if (body[0] == 'w')
		lsn = Max(lsn, MyWalSnd->sentPtr + 1);
	if (!pg_replica_await_replicated(Max(lsn, stream.logged)))
		pg_replica_end_fenced_stream();
}

static void
put_message_noblock(char type, const char *body, size_t length)
{
	limit_confirmation();
	/* No consumer confirms the position in a status update ('s'), and that WAL may not even be flushed. */
	if (type == 'd' && length > sizeof(XLogRecPtr) && body[0] != 's' && holds_logical_slot())
		hold_stream_message(body);
	previous_methods->putmessage_noblock(type, body, length);
}

/* ---- the SQL decoding functions ---- */

/* The function may have consumed the changes, so an error here would lose them. */
static void
hold_decoded_result(void)
{
	bool		is_replicated;

	HOLD_CANCEL_INTERRUPTS();
	is_replicated = pg_replica_await_replicated(pg_replica_flushed_lsn());
	if (!is_replicated)
	{
		QueryCancelPending = false;
		is_decoding = false;
	}
	RESUME_CANCEL_INTERRUPTS();
	if (!is_replicated)
		ereport(WARNING,
				(errmsg("pg_replica: returning decoded changes that the standbys have not confirmed"),
				 errdetail("The wait was canceled, or this node lost the primary lease. A failover may lose these changes.")));
}

static int
put_message(char type, const char *body, size_t length)
{
	/* CopyBothResponse */
	if (type == 'W' && holds_logical_slot())
		begin_stream();
	/* RowDescription. Only CREATE_REPLICATION_SLOT sends one while it holds a slot. */
	else if (type == 'T' && am_db_walsender && holds_logical_slot() && !RecoveryInProgress())
	{
		if (!pg_replica_await_replicated(MyReplicationSlot->data.confirmed_flush))
			pg_replica_end_fenced_stream();
	}
	/* ReadyForQuery */
	else if (type == 'Z')
		is_decoding = false;
	/* The first DataRow or CopyData, and CommandComplete. The function has finished before it returns its first row. */
	else if (is_decoding && (type == 'C' || (!has_sent_row && (type == 'D' || type == 'd'))))
	{
		has_sent_row = true;
		hold_decoded_result();
	}
	return previous_methods->putmessage(type, body, length);
}

static void
intercept_messages(void)
{
	if (previous_methods != NULL)
		return;
	previous_methods = PqCommMethods;
	methods = *PqCommMethods;
	methods.putmessage = put_message;
	methods.putmessage_noblock = put_message_noblock;
	PqCommMethods = &methods;
}

/* Waits before the call too, while failing costs nothing. The wait afterwards then covers only the WAL written in between. */
static void
begin_decoding(void)
{
	if (!pg_replica_await_replicated(pg_replica_flushed_lsn()))
		ereport(ERROR,
				(errcode(ERRCODE_OBJECT_NOT_IN_PREREQUISITE_STATE),
				 errmsg("cannot decode changes because this node does not hold the primary lease"),
				 errdetail("A failover may lose the last transactions in its WAL."),
				 errhint("Connect to the current primary.")));
	if (MyProcPort == NULL)
		return;
	intercept_messages();
	is_decoding = true;
	has_sent_row = false;
}

/* Called when a function is about to be executed. */
void
pg_replica_watch_decoding(Oid function_id)
{
	if (function_id != F_PG_LOGICAL_SLOT_GET_CHANGES && function_id != F_PG_LOGICAL_SLOT_GET_BINARY_CHANGES &&
		function_id != F_PG_LOGICAL_SLOT_PEEK_CHANGES && function_id != F_PG_LOGICAL_SLOT_PEEK_BINARY_CHANGES)
		return;
	if (RecoveryInProgress())
		pg_replica_refuse_decoding_copy();
	else
		begin_decoding();
}

static void
authenticated(Port *port, int status)
{
	if (previous_authentication)
		previous_authentication(port, status);
	if (am_db_walsender)
		intercept_messages();
}

void
pg_replica_install_stream_wait(void)
{
	previous_authentication = ClientAuthentication_hook;
	ClientAuthentication_hook = authenticated;
}
