/*
 * hooks.c
 *		Installs the hooks of every module, and decides the order in which they run.
 */
#include "postgres.h"

#include "access/xact.h"
#include "catalog/objectaccess.h"
#include "miscadmin.h"
#include "replication/logicalworker.h"
#include "replication/walsender.h"

#include "base/fault_points.h"
#include "compare/page_hashes.h"
#include "fence/answers.h"
#include "fence/arrivals.h"
#include "fence/dependents.h"
#include "fence/fence.h"
#include "fence/fence_functions.h"
#include "fence/lost_commits.h"
#include "fence/marker_guard.h"
#include "fence/member_names.h"
#include "fence/own_logins.h"
#include "fence/sessions.h"
#include "fence/stall.h"
#include "fence/sync_wait.h"
#include "fence/worker_wait.h"
#include "hooks.h"
#include "log/log_filter.h"
#include "log/log_throttle.h"
#include "socket_call.h"
#include "wal/archive_guard.h"
#include "wal/catalog_horizon.h"
#include "wal/feedback.h"
#include "wal/send_guard.h"
#include "wal/stream_wait.h"
#include "wal/walsenders.h"

static object_access_hook_type previous_object_access = NULL;

/*
 * The library's only transaction callback, because each extra callback costs a short statement more than all the work
 * done here. The fence runs last so that it checks the lease after the wait for standbys.
 */
static void
transaction_callback(XactEvent event, void *arg)
{
	if (am_walsender)
		pg_replica_check_member_name(event);
	if (MyProcPort != NULL && event == XACT_EVENT_PRE_COMMIT)
		pg_replica_finish_login();
	if (MyProcPort == NULL && event == XACT_EVENT_PRE_COMMIT)
	{
		pg_replica_worker_await_open();
		if (IsLogicalWorker())
			pg_replica_hold_feedback();
	}
	pg_replica_sync_wait_event(event);
	pg_replica_fence_event(event);
}

/*
 * The library's only object access hook, likewise to save time: it runs for every operator and function of every
 * statement.
 */
static void
object_access(ObjectAccessType access, Oid class_id, Oid object_id, int sub_id, void *arg)
{
	if (previous_object_access)
		previous_object_access(access, class_id, object_id, sub_id, arg);
	if (access == OAT_FUNCTION_EXECUTE)
	{
		pg_replica_note_function(object_id);
		pg_replica_fence_function(object_id);
		pg_replica_watch_decoding(object_id);
	}
	else if (access == OAT_DROP)
		pg_replica_guard_drop(class_id, object_id);
	else if (access == OAT_POST_ALTER)
		pg_replica_guard_alter(class_id);
}

void
pg_replica_install_hooks(void)
{
	pg_replica_install_archive_guard();
	pg_replica_install_log_throttle();
	pg_replica_install_log_filter();
	pg_replica_install_fault_points();

	/*
	 * Transaction callbacks run in reverse order of registration, and the acknowledgement must be checked after everything
	 * that can wait.
	 */
	RegisterXactCallback(transaction_callback, NULL);

	/* The last hook installed is the outermost, so the fence sees a statement before sync_wait.c does. */
	pg_replica_install_sync_wait();
	pg_replica_install_statement_fence(pg_replica_check_tablespace);
	pg_replica_install_function_fence();
	previous_object_access = object_access_hook;
	object_access_hook = object_access;

	pg_replica_install_sessions();
	pg_replica_install_answers();
	pg_replica_install_arrivals();
	pg_replica_install_own_logins();
	pg_replica_install_stall();
	pg_replica_install_lost_commits();
	pg_replica_install_catalog_horizon();
	pg_replica_install_walsenders();
	pg_replica_install_send_guard();
	pg_replica_install_stream_wait();
	pg_replica_install_page_hashes();
}
