/*
 * lost_commits.c
 *		Leaves the evidence from which the agent counts the commits that a failover has lost.
 *
 * The agent counts commit records (src/postgres/wal/lost-commits.ts). That would include commits of which no client was
 * told, and miss those that were acknowledged before their record was on disk.
 */
#include "postgres.h"

#include <fcntl.h>
#include <unistd.h>

#include "access/xact.h"
#include "access/xlog.h"
#include "access/xloginsert.h"
#include "catalog/pg_control.h"
#include "common/controldata_utils.h"
#include "miscadmin.h"
#include "port/atomics.h"
#include "replication/logicalworker.h"
#include "storage/fd.h"
#include "storage/ipc.h"
#include "storage/shmem.h"

#include "base/lease.h"
#include "base/settings.h"
#include "fence/lost_commits.h"

/* The file, in the state directory, that has the token under which a commit was last acknowledged without a flush. */
#define UNFLUSHED_FILE "unflushed-commits"
/* Likewise, the token under which a relaxed commit (quorum.c) was last made. */
#define RELAXED_FILE "relaxed-commits"
/* A fixed length lets each backend overwrite these files in place. */
#define TOKEN_FILE_LENGTH 48

static pg_atomic_uint32 *has_relaxed = NULL;

Size
pg_replica_lost_commits_size(void)
{
	return sizeof(pg_atomic_uint32);
}

/* The caller holds AddinShmemInitLock. */
void
pg_replica_lost_commits_attach(void)
{
	bool		found;

	has_relaxed = ShmemInitStruct("pg_replica relaxed commits", pg_replica_lost_commits_size(), &found);
	if (!found)
		pg_atomic_init_u32(has_relaxed, false);
}

/*
 * Writes an empty WAL record with this transaction's XID, which tells the agent not to count its commit. Replay and
 * logical decoding ignore the record, whereas consumers would see a logical message.
 */
static void
mark_as_unacknowledged(void)
{
	char		nothing = 0;

	XLogBeginInsert();
	XLogRegisterData(&nothing, sizeof(nothing));
	(void) XLogInsert(RM_XLOG_ID, XLOG_NOOP);
}

/*
 * Records the current token in a file. Each session reads the file once for each token, and only the first one
 * writes it. A failure must not fail the commit.
 */
static void
note_token(const char *file, uint64 *noted_version)
{
	PgReplicaToken token;
	char		wanted[TOKEN_FILE_LENGTH + 1];
	char		found[TOKEN_FILE_LENGTH];
	char	   *directory;
	int			fd;

	if (*noted_version == pg_replica_token_version())
		return;
	*noted_version = pg_replica_token_version();
	token = pg_replica_lease_read().token;
	snprintf(wanted, sizeof(wanted), "%-*s\n", TOKEN_FILE_LENGTH - 1,
			 psprintf(UINT64_FORMAT "." UINT64_FORMAT, token.term, token.index));
	directory = pg_replica_state_directory();
	fd = OpenTransientFile(psprintf("%s/%s", directory, file), O_RDWR | O_CREAT | PG_BINARY);
	if (fd < 0 || read(fd, found, TOKEN_FILE_LENGTH) != TOKEN_FILE_LENGTH || memcmp(found, wanted, TOKEN_FILE_LENGTH) != 0)
	{
		if (fd < 0 || pwrite(fd, wanted, TOKEN_FILE_LENGTH, 0) != TOKEN_FILE_LENGTH || pg_fsync(fd) != 0)
			ereport(LOG,
					(errcode_for_file_access(),
					 errmsg("pg_replica: could not write file \"%s/%s\": %m", directory, file),
					 errdetail("After a failover, the number of lost commits could be too low.")));
		else
			(void) fsync_fname_ext(directory, true, false, LOG);
	}
	if (fd >= 0)
		CloseTransientFile(fd);
}

void
pg_replica_before_commit(bool is_housekeeping)
{
	static uint64 noted_version = PG_UINT64_MAX;

	/* Skip a transaction that wrote no WAL, and so changed nothing that a standby would get. */
	if (XactLastRecEnd == InvalidXLogRecPtr)
		return;
	/* No client is told of housekeeping, or of the commit in which an ending session drops its temporary tables. */
	if (is_housekeeping || (proc_exit_inprogress && MyProcPort != NULL))
		mark_as_unacknowledged();
	/* A subscription's asynchronous commits do not count, because it confirms only what is flushed. */
	else if (synchronous_commit == SYNCHRONOUS_COMMIT_OFF && !IsLogicalWorker())
		note_token(UNFLUSHED_FILE, &noted_version);
}

void
pg_replica_note_relaxed_commit(void)
{
	static uint64 noted_version = PG_UINT64_MAX;

	if (!pg_replica_has_relaxed_commits())
		(void) pg_atomic_exchange_u32(has_relaxed, true);
	note_token(RELAXED_FILE, &noted_version);
}

bool
pg_replica_has_relaxed_commits(void)
{
	return pg_atomic_read_u32(has_relaxed);
}

/*
 * Removes UNFLUSHED_FILE after a primary's clean shutdown, which has flushed everything. After a crash the file stays,
 * and the server is a standby until it gets another token.
 */
static void
forget_unflushed_commits(int code, Datum arg)
{
	char	   *path = psprintf("%s/" UNFLUSHED_FILE, pg_replica_state_directory());
	bool		crc_ok;

	if (code == 0 && access(path, F_OK) == 0 && get_controlfile(DataDir, &crc_ok)->state == DB_SHUTDOWNED && crc_ok)
		(void) unlink(path);
}

void
pg_replica_install_lost_commits(void)
{
	on_proc_exit(forget_unflushed_commits, 0);
}
