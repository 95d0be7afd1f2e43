/*
 * termination.c
 *		Keeps a terminated backend from revealing a commit that the standbys have not confirmed.
 *
 * On SIGTERM, PostgreSQL stops waiting for the standbys and makes the commit visible, although a failover can still remove it.
 * No hook runs in between, so this file puts its own signal handler before the process's usual one. During a commit in quorum
 * mode, it only closes the client's connection. The commit keeps waiting, as after a disconnection, and the signal is
 * delivered again when the wait has ended.
 *
 * A shutdown and the sweep must not depend on a standby, so they do end the wait. The handler then first announces that the
 * commit is cut short (dependents.c). That is always before the commit is visible, even if its record is not yet written.
 */
#include "postgres.h"

#include <signal.h>
#include <sys/socket.h>

#include "libpq/libpq-be.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "replication/syncrep.h"
#include "storage/proc.h"
#include "tcop/tcopprot.h"

#include "base/common.h"
#include "base/lease.h"
#include "fence/dependents.h"
#include "fence/lapse.h"
#include "fence/quorum.h"
#include "fence/termination.h"

#define WAIT_CLASS_MASK 0xFF000000U

static struct sigaction usual;

static volatile sig_atomic_t is_committing = false;
static volatile sig_atomic_t is_deferred = false;
static volatile sig_atomic_t is_cut_short = false;

/* True while a commit waits for the lease or for a lock, such as that of NOTIFY. It has no record yet, and can roll back. */
static bool
waits_before_record(void)
{
	uint32		class = *(volatile uint32 *) &MyProc->wait_event_info & WAIT_CLASS_MASK;

	return class == PG_WAIT_LOCK || class == PG_WAIT_EXTENSION;
}

/* True while a commit that the standbys have flushed waits for their replay, under remote_apply. No failover can remove it. */
static bool
waits_only_for_replay(void)
{
	return ((volatile PGPROC *) MyProc)->syncRepState == SYNC_REP_WAITING && !pg_replica_waits_for_flush(MyProc);
}

/*
 * Neither sign of a shutdown is enough alone. The postmaster's signal can merge with one that is still pending, and the postmaster
 * goes on if it cannot write its lock file. It signals a background worker for other reasons too.
 */
static bool
is_shutdown(const siginfo_t *info)
{
	return (MyProcPort != NULL && info->si_pid == PostmasterPid) || pg_replica_server_is_stopping();
}

static bool
must_defer(const siginfo_t *info)
{
	return (uint32) pg_replica_published_promise() > 0 && !waits_before_record() && !waits_only_for_replay() &&
		!pg_replica_is_sweeping() && !is_shutdown(info);
}

static void
on_termination(int number, siginfo_t *info, void *context)
{
	int			saved_errno = errno;

	if (is_committing && must_defer(info))
	{
		is_deferred = true;
		if (MyProcPort != NULL)
			(void) shutdown(MyProcPort->sock, SHUT_RDWR);
	}
	else
	{
		if (is_committing && !is_cut_short)
		{
			is_cut_short = true;
			pg_replica_begin_cut_short();
		}
		if (usual.sa_flags & SA_SIGINFO)
			usual.sa_sigaction(number, info, context);
		else
			usual.sa_handler(number);
	}
	errno = saved_errno;
}

/* Runs at a process's first commit, because a background worker chooses its own handler when it starts. */
static void
install_handler(void)
{
	struct sigaction action;

	sigaction(SIGTERM, NULL, &usual);
	if (usual.sa_handler == SIG_IGN || usual.sa_handler == SIG_DFL)
		return;
	action = usual;
	action.sa_sigaction = on_termination;
	action.sa_flags |= SA_SIGINFO;
	sigaction(SIGTERM, &action, NULL);
}

void
pg_replica_defer_termination(void)
{
	static bool is_installed = false;

	if (unlikely(!is_installed))
		install_handler();
	is_installed = true;
	is_committing = true;
}

/* `commit_end` is invalid if the transaction has aborted. */
void
pg_replica_resume_termination(XLogRecPtr commit_end)
{
	is_committing = false;
	if (unlikely(is_cut_short))
	{
		is_cut_short = false;
		pg_replica_end_cut_short(commit_end);
	}
	if (unlikely(is_deferred))
	{
		is_deferred = false;
		whereToSendOutput = DestNone;
		raise(SIGTERM);
	}
}
