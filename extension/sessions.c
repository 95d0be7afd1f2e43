/*
 * sessions.c
 *		What the sessions of a fenced server are told, and the end of those that have written.
 *
 * Clients and poolers look for the primary by what a server says of itself: libpq by the values that are reported at
 * the start of a session (default_transaction_read_only, in_hot_standby), older ones, JDBC and others by
 * SHOW transaction_read_only. A fenced server must answer like a standby then, and must take it back when it is open,
 * also to sessions that stay. So these settings are not changed, they are shown: "on" while this session may not write,
 * else what they are. A changed value would be undone by the ROLLBACK of the transaction in which it was changed.
 * pg_is_in_recovery() is left alone: the agent, and everybody who repairs a server, needs the truth.
 */
#include "pg_replica.h"

#include <signal.h>

#include "access/transam.h"
#include "access/xact.h"
#include "access/xlog.h"
#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "storage/proc.h"
#include "tcop/dest.h"
#include "tcop/tcopprot.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

typedef enum SessionView
{
	VIEW_UNKNOWN,
	VIEW_STANDBY,
	VIEW_FENCED,
	VIEW_WRITABLE
} SessionView;

/* What the client of this session was last told about the server. */
static SessionView told = VIEW_UNKNOWN;

static struct config_bool *default_read_only = NULL;

/* ---- the settings as they are shown ---- */

static const char *
on_or_off(bool value)
{
	return value ? "on" : "off";
}

static const char *
show_default_transaction_read_only(void)
{
	return on_or_off(DefaultXactReadOnly || pg_replica_session_reads_only());
}

static const char *
show_transaction_read_only(void)
{
	return on_or_off(XactReadOnly || pg_replica_session_reads_only());
}

static struct config_bool *
find_setting(const char *name)
{
	struct config_generic *found = pg_replica_find_setting(name);

	if (found == NULL || found->vartype != PGC_BOOL)
		ereport(FATAL,
				(errcode(ERRCODE_INTERNAL_ERROR),
				 errmsg("pg_replica: this server has no setting \"%s\"", name),
				 errdetail("This library was built for another version of PostgreSQL.")));
	return (struct config_bool *) found;
}

#if PG_VERSION_NUM >= 140000
static const char *
show_in_hot_standby(void)
{
	return on_or_off(RecoveryInProgress() || pg_replica_session_reads_only());
}

/* Settings are reported before the server is ready for the next query, and only if what they show has changed. */
static void
report_again(void)
{
	struct config_generic *setting = &default_read_only->gen;

	/*
	 * The same value from the same place: nothing is changed but that it is looked at. Local, so that what a transaction has
	 * set for itself ends with it.
	 */
	(void) set_config_option(setting->name, DefaultXactReadOnly ? "on" : "off", setting->scontext, setting->source,
							 GUC_ACTION_LOCAL, true, 0, false);
	SetConfigOption("in_hot_standby", RecoveryInProgress() ? "on" : "off", PGC_INTERNAL, PGC_S_OVERRIDE);
}
#else
/* Before 14 neither is reported to clients: they ask. */
static void
report_again(void)
{
}
#endif

/* At the start of each statement. */
void
pg_replica_session_sees(bool fenced)
{
	SessionView view = RecoveryInProgress() ? VIEW_STANDBY : fenced ? VIEW_FENCED : VIEW_WRITABLE;

	/* Settings can not be changed while parallel workers run; a later statement will do. */
	if (view == told || whereToSendOutput != DestRemote || IsInParallelMode())
		return;
	told = view;
	report_again();
}

/* ---- sessions that have written ---- */

#if PG_VERSION_NUM >= 140000
#define transaction_id_of(proc) ((proc)->xid)
#define flags_of(proc) ((proc)->statusFlags)
#else
#define transaction_id_of(proc) (ProcGlobal->allPgXact[(proc)->pgprocno].xid)
#define flags_of(proc) (ProcGlobal->allPgXact[(proc)->pgprocno].vacuumFlags)
#endif
/* Not by isRegularBackend, which version 18 has instead of isBackgroundWorker: replication connections run SQL, too. */
#define is_background_worker(proc) ((proc)->procgloballist == &ProcGlobal->bgworkerFreeProcs)

/* The first transaction id that is not given out yet. */
TransactionId
pg_replica_next_transaction_id(void)
{
#if PG_VERSION_NUM >= 140000
	return ReadNextTransactionId();
#else
	return ReadNewTransactionId();
#endif
}

/*
 * Ends every client session whose transaction has a transaction id before `horizon`. Such a transaction can not commit
 * any more, but it holds its locks, and its client does not know. Later ids belong to transactions on temporary tables,
 * which a fenced server allows. Looked at without locks, as pg_terminate_backend() does. For the supervisor; returns how
 * many were signalled.
 */
int
pg_replica_end_write_sessions(TransactionId horizon)
{
	int			count = 0;

	for (uint32 i = 0; i < ProcGlobal->allProcCount; i++)
	{
		volatile PGPROC *proc = &ProcGlobal->allProcs[i];
		pid_t		pid = proc->pid;
		TransactionId xid = transaction_id_of(proc);

		if (pid <= 0 || pid == MyProcPid || is_background_worker(proc) || (flags_of(proc) & PROC_IS_AUTOVACUUM) ||
			!TransactionIdIsValid(xid) || !TransactionIdPrecedes(xid, horizon))
			continue;
		if (kill(pid, SIGTERM) == 0)
			count++;
	}
	return count;
}

void
pg_replica_install_sessions(void)
{
	default_read_only = find_setting("default_transaction_read_only");
	default_read_only->show_hook = show_default_transaction_read_only;
	find_setting("transaction_read_only")->show_hook = show_transaction_read_only;
#if PG_VERSION_NUM >= 140000
	find_setting("in_hot_standby")->show_hook = show_in_hot_standby;
#endif
}
