/*
 * leftover_files.c
 *		Keeps replay from adopting files that a crash has left behind.
 *
 * A primary creates and fills some files before their WAL is on disk. After a crash, it can therefore have files that no
 * WAL mentions. A primary skips the numbers of its own files, but its successor cannot know them. PostgreSQL replays the
 * creation of a relation by opening whatever file has that number, so the new relation would inherit the old contents.
 *
 * We make replay delete such files first. That loses nothing, even if the record is replayed a second time or in a base
 * backup: the relation was empty at this point, and the WAL that follows has all of its contents.
 *
 * See docs/internals/leftover-files.md.
 */
#include "postgres.h"

#include <unistd.h>

#include "access/xlog_internal.h"
#include "catalog/storage_xlog.h"
#include "commands/tablespace.h"
#include "storage/fd.h"
#include "storage/md.h"
#include "storage/smgr.h"

#include "wal/leftover_files.h"
#include "wal/redo.h"

#if PG_VERSION_NUM >= 160000
#define LOCATOR(create) ((create)->rlocator)
#define DIRECTORY(create) GetDatabasePath((create)->rlocator.dbOid, (create)->rlocator.spcOid)
#else
#define LOCATOR(create) ((create)->rnode)
#define DIRECTORY(create) GetDatabasePath((create)->rnode.dbNode, (create)->rnode.spcNode)
#endif
#if PG_VERSION_NUM < 170000
#define INVALID_PROC_NUMBER InvalidBackendId
#endif

static RedoFunction previous_storage_redo = NULL;
static RedoFunction previous_tablespace_redo = NULL;

/*
 * A logged relation begins with its main fork, and an unlogged one with its init fork.
 *
 * Crash recovery reads only this server's own WAL, so its files are the right ones, and at wal_level minimal the only ones.
 * But a power failure can lose a new init fork. The main fork has then escaped the cleanup at the start of recovery, and its
 * reset at the end would fail.
 */
static bool
needs_empty_start(const xl_smgr_create *create)
{
	if (InArchiveRecovery)
		return create->forkNum == MAIN_FORKNUM || create->forkNum == INIT_FORKNUM;
	return create->forkNum == INIT_FORKNUM && !smgrexists(smgropen(LOCATOR(create), INVALID_PROC_NUMBER), INIT_FORKNUM);
}

static bool
has_files(const xl_smgr_create *create)
{
	SMgrRelation relation = smgropen(LOCATOR(create), INVALID_PROC_NUMBER);
	bool		found = false;

	for (ForkNumber fork = MAIN_FORKNUM; fork <= MAX_FORKNUM; fork++)
	{
		if (!smgrexists(relation, fork))
			continue;
		/* With the sizes cached, dropping a small relation need not scan all shared buffers. */
		(void) smgrnblocks(relation, fork);
		found = true;
	}
	return found;
}

static void
storage_redo(XLogReaderState *record)
{
	xl_smgr_create *create = (xl_smgr_create *) XLogRecGetData(record);

	if (pg_replica_record_is(record, XLOG_SMGR_CREATE) && needs_empty_start(create) && has_files(create))
	{
		char	   *directory = DIRECTORY(create);

		/* This only warns if it fails. */
		DropRelationFiles(&LOCATOR(create), 1, true);
		if (has_files(create))
			ereport(ERROR,
					(errcode(ERRCODE_IO_ERROR),
					 errmsg("pg_replica: could not remove leftover files from directory \"%s\"", directory)));
		/* No checkpoint flushes a deletion, and an init fork that came back would empty the new relation. */
		fsync_fname(directory, true);
		pfree(directory);
	}
	previous_storage_redo(record);
}

/*
 * An interrupted CREATE TABLESPACE leaves a link, and repeating the command adds another to the same directory. A
 * promotion would then reset its unlogged relations twice, and fail.
 */
static void
remove_other_links(const xl_tblspc_create_rec *create)
{
	DIR		   *links = AllocateDir("pg_tblspc");
	struct dirent *entry;

	while ((entry = ReadDir(links, "pg_tblspc")) != NULL)
	{
		char		path[MAXPGPATH];
		char		target[MAXPGPATH] = "";
		char	   *contents;

		snprintf(path, sizeof(path), "pg_tblspc/%s", entry->d_name);
		if (atooid(entry->d_name) == create->ts_id || readlink(path, target, sizeof(target) - 1) < 0 ||
			strcmp(target, create->ts_path) != 0)
			continue;
		contents = psprintf("%s/%s", path, TABLESPACE_VERSION_DIRECTORY);
		if (directory_is_empty(contents))
			(void) durable_unlink(path, ERROR);
		pfree(contents);
	}
	FreeDir(links);
}

static void
tablespace_redo(XLogReaderState *record)
{
	previous_tablespace_redo(record);
	if (InArchiveRecovery && pg_replica_record_is(record, XLOG_TBLSPC_CREATE))
		remove_other_links((xl_tblspc_create_rec *) XLogRecGetData(record));
}

void
pg_replica_install_leftover_files(void)
{
	previous_storage_redo = pg_replica_replace_redo(RM_SMGR_ID, storage_redo);
	previous_tablespace_redo = pg_replica_replace_redo(RM_TBLSPC_ID, tablespace_redo);
}
