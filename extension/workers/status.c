/*
 * status.c
 *		The server's role, WAL positions and replication state, as JSON (ServerStatus in src/postgres/access/types.ts).
 *
 * The supervisor calls this and must never block. Everything comes from memory, under spinlocks at most.
 */
#include "postgres.h"

#include "access/twophase.h"
#include "access/xlog.h"
#if PG_VERSION_NUM >= 150000
#include "access/xlogrecovery.h"
#endif
#include "catalog/pg_collation.h"
#include "miscadmin.h"
#include "pgstat.h"
#include "postmaster/bgwriter.h"
#include "replication/slot.h"
#include "replication/syncrep.h"
#include "replication/walreceiver.h"
#include "replication/walsender.h"
#include "replication/walsender_private.h"
#include "storage/proc.h"
#include "utils/builtins.h"
#include "utils/guc.h"
#include "utils/timestamp.h"

#include "base/common.h"
#include "base/json_writer.h"
#include "base/lapse_stats.h"
#include "base/lease.h"
#include "base/settings.h"
#include "config/guc.h"
#include "config/sync_list.h"
#include "fence/stall.h"
#include "wal/send_guard.h"
#include "wal/slot_lookup.h"
#include "workers/status.h"

/* With USE_ICU, this header needs those of ICU, which a server's development package need not bring. */
#pragma push_macro("USE_ICU")
#undef USE_ICU
#include "utils/pg_locale.h"
#pragma pop_macro("USE_ICU")

/* As microseconds since the Unix epoch; omitted if not set. */
static void
append_time(StringInfo json, const char *name, TimestampTz time)
{
	if (time != 0)
		json_append_number(json, name, time + (POSTGRES_EPOCH_JDATE - UNIX_EPOCH_JDATE) * USECS_PER_DAY);
}

/* As in pg_stat_wal_receiver. The caller holds the mutex. Before 19, a receiver that is connecting claims to be streaming. */
static const char *
receiver_status(void)
{
	if (WalRcv->pid == 0 || !WalRcv->ready_to_display)
		return "starting";
	switch (WalRcv->walRcvState)
	{
#if PG_VERSION_NUM >= 190000
		case WALRCV_CONNECTING:
			return "starting";
#endif
		case WALRCV_STREAMING:
			return "streaming";
		case WALRCV_WAITING:
			return "waiting";
		case WALRCV_RESTARTING:
			return "restarting";
		default:
			return "stopping";
	}
}

bool
pg_replica_is_streaming(void)
{
	const char *status;

	SpinLockAcquire(&WalRcv->mutex);
	status = receiver_status();
	SpinLockRelease(&WalRcv->mutex);
	return strcmp(status, "streaming") == 0;
}

static void
append_receiver(StringInfo json)
{
	const char *status;
	XLogRecPtr	latest_end;
	pid_t		pid;

	SpinLockAcquire(&WalRcv->mutex);
	pid = WalRcv->pid;
	status = receiver_status();
	latest_end = WalRcv->ready_to_display ? WalRcv->latestWalEnd : InvalidXLogRecPtr;
	SpinLockRelease(&WalRcv->mutex);
	if (pid == 0)
		return;
	json_open(json, "receiver", '{');
	json_append_number(json, "pid", pid);
	json_append_text(json, "status", status);
	json_append_lsn(json, "latestEndLsn", latest_end);
	appendStringInfoChar(json, '}');
}

/* Among the auxiliary processes, only the startup process has wait events with these names. */
static bool
is_startup_wait_event(const char *event)
{
	return strncmp(event, "Recovery", strlen("Recovery")) == 0 || strcmp(event, "RestoreCommand") == 0 ||
		strcmp(event, "CheckpointStart") == 0 || strcmp(event, "CheckpointDone") == 0;
}

static void
append_startup_wait_event(StringInfo json)
{
	for (uint32 i = MaxBackends; i < ProcGlobal->allProcCount; i++)
	{
		const char *event = pgstat_get_wait_event(*(volatile uint32 *) &ProcGlobal->allProcs[i].wait_event_info);

		if (event != NULL && is_startup_wait_event(event))
		{
			json_append_text(json, "startupWaitEvent", event);
			return;
		}
	}
}

/* The order matters: a position that is read after the receiver was seen gone and replay seen waiting is final. */
static void
append_standby(StringInfo json)
{
	TimeLineID	timeline;

	append_receiver(json);
	append_startup_wait_event(json);
	json_append_lsn(json, "replayLsn", GetXLogReplayRecPtr(&timeline));
	json_append_number(json, "timeline", timeline);
	json_append_lsn(json, "receiveLsn", GetWalRcvFlushRecPtr(NULL, NULL));
#if PG_VERSION_NUM >= 140000
	json_append_flag(json, "replayPaused", GetRecoveryPauseState() != RECOVERY_NOT_PAUSED);
#else
	json_append_flag(json, "replayPaused", RecoveryIsPaused());
#endif
	append_time(json, "lastCommitAtUs", GetLatestXTime());
}

static void
append_primary(StringInfo json)
{
#if PG_VERSION_NUM >= 150000
	TimeLineID	timeline;
	XLogRecPtr	flushed = GetFlushRecPtr(&timeline);
#else
	TimeLineID	timeline = ThisTimeLineID;
	XLogRecPtr	flushed = GetFlushRecPtr();
#endif
	XLogRecPtr	replayed = GetXLogReplayRecPtr(NULL);
	int64		wait_ms = pg_replica_oldest_wait_ms();

	/* Until the first commit, any WAL from before the promotion or the start may hold one. */
	if (XLogRecPtrIsInvalid(pg_replica_last_commit()))
		pg_replica_note_commit(XLogRecPtrIsInvalid(replayed) ? flushed : replayed);
	json_append_number(json, "timeline", timeline);
	json_append_lsn(json, "commitLsn", pg_replica_last_commit());
	json_append_lsn(json, "flushLsn", flushed);
	json_append_lsn(json, "writeLsn", GetXLogWriteRecPtr());
	if (wait_ms >= 0)
		json_append_number(json, "oldestCommitWaitMs", wait_ms);
}

/* The name is empty if the process uses no slot. */
static NameData
slot_used_by(pid_t pid)
{
	NameData	name = {{0}};

	for (int i = 0; i < max_replication_slots; i++)
	{
		ReplicationSlot *slot = &ReplicationSlotCtl->replication_slots[i];

		SpinLockAcquire(&slot->mutex);
		if (slot->in_use && pg_replica_slot_user(slot) == pid)
			name = slot->data.name;
		SpinLockRelease(&slot->mutex);
	}
	return name;
}

static void
append_senders(StringInfo json)
{
	json_open(json, "senders", '[');
	for (int i = 0; i < max_wal_senders; i++)
	{
		WalSnd		sender;
		NameData	slot;

		SpinLockAcquire(&WalSndCtl->walsnds[i].mutex);
		sender = WalSndCtl->walsnds[i];
		SpinLockRelease(&WalSndCtl->walsnds[i].mutex);
		if (sender.pid == 0 || sender.state == WALSNDSTATE_BACKUP)
			continue;
		slot = slot_used_by(sender.pid);
		json_open(json, NULL, '{');
		json_append_number(json, "pid", sender.pid);
		json_append_text(json, "slotName", NameStr(slot));
		json_append_flag(json, "isSynchronous", sender.sync_standby_priority > 0);
		json_append_lsn(json, "flushLsn", sender.flush);
		appendStringInfoChar(json, '}');
	}
	appendStringInfoChar(json, ']');
}

static void
append_settings(StringInfo json)
{
	json_open(json, "settings", '{');
	json_append_text(json, "primaryConninfo", PrimaryConnInfo);
	json_append_text(json, "primarySlotName", PrimarySlotName);
	json_append_text(json, "synchronousStandbyNames", SyncRepStandbyNames);
	json_append_text(json, "configFile", ConfigFileName);
	json_append_flag(json, "hasRestoreCommand", recoveryRestoreCommand != NULL && recoveryRestoreCommand[0] != '\0');
	json_append_number(json, "requiredStandbys", Max(pg_replica_required_standbys, 0));
	json_append_number(json, "reloadGeneration", pg_replica_reload_generation);
	json_append_number(json, "applyDelayMs", recovery_min_apply_delay);
	json_append_number(json, "retryIntervalMs", wal_retrieve_retry_interval);
	json_append_number(json, "checkpointTimeoutMs", (int64) CheckPointTimeout * 1000);
	appendStringInfoChar(json, '}');

	json_open(json, "limits", '{');
	json_append_number(json, "max_connections", MaxConnections);
	json_append_number(json, "max_worker_processes", max_worker_processes);
	json_append_number(json, "max_wal_senders", max_wal_senders);
	json_append_number(json, "max_prepared_transactions", max_prepared_xacts);
	json_append_number(json, "max_locks_per_transaction", max_locks_per_xact);
	appendStringInfoChar(json, '}');
}

/*
 * The versions of the collation libraries that the postmaster has loaded. The C library has one version for all locales. ICU's
 * version of a language with rules of its own, such as Swedish, covers both the common order and the languages' data.
 */
static void
append_collations(StringInfo json)
{
	json_open(json, "collations", '{');
#ifdef __GLIBC__
	json_append_text(json, "libc", get_collation_actual_version(COLLPROVIDER_LIBC, "sv_SE"));
#endif
#ifdef USE_ICU
	{
		static NameData icu;

		if (NameStr(icu)[0] == '\0')
			namestrcpy(&icu, get_collation_actual_version(COLLPROVIDER_ICU, "sv"));
		json_append_text(json, "icu", NameStr(icu));
	}
#endif
	appendStringInfoChar(json, '}');
}

void
pg_replica_append_status(StringInfo json)
{
	bool		in_recovery = RecoveryInProgress();

	appendStringInfoChar(json, '{');
	json_append_flag(json, "inRecovery", in_recovery);
	json_append_flag(json, "acceptsConnections", !in_recovery || HotStandbyActive());
	json_append_number(json, "versionNum", PG_VERSION_NUM);
	json_append_number(json, "startupGeneration", pg_replica_acknowledged_generation());
	json_append_number(json, "syncListGeneration", pg_replica_sync_list_acknowledged());
	append_time(json, "startedAtUs", PgStartTime);
	append_time(json, "reloadedAtUs", PgReloadTime);
	if (in_recovery)
		append_standby(json);
	else
		append_primary(json);
	append_senders(json);
	pg_replica_append_damaged_wal(json);
	pg_replica_append_lapse_stats(json);
	append_settings(json);
	append_collations(json);
	appendStringInfoChar(json, '}');
}
