/*
 * A job scheduler, which notes each start of its worker in the file TRACE. From PostgreSQL 15 on, the library also has a kind
 * of WAL record of its own, so that a restore must load it.
 */
#include "postgres.h"

#include "access/xlog_internal.h"
#include "access/xloginsert.h"
#include "fmgr.h"
#include "postmaster/bgworker.h"

PG_MODULE_MAGIC;

extern PGDLLEXPORT void _PG_init(void);
extern PGDLLEXPORT void scheduler_main(Datum arg);

void
scheduler_main(Datum arg)
{
	FILE	   *trace = fopen(TRACE, "a");

	fputs("scheduler\n", trace);
	fclose(trace);
}

#if PG_VERSION_NUM >= 150000
static void
redo(XLogReaderState *record)
{
}

static RmgrData manager = {.rm_name = "scheduler",.rm_redo = redo};
#endif

PG_FUNCTION_INFO_V1(write_record);

Datum
write_record(PG_FUNCTION_ARGS)
{
#if PG_VERSION_NUM >= 150000
	char		data = 0;

	XLogBeginInsert();
	XLogRegisterData(&data, 1);
	XLogInsert(RM_EXPERIMENTAL_ID, 0);
#endif
	PG_RETURN_VOID();
}

void
_PG_init(void)
{
	BackgroundWorker worker = {
		.bgw_name = "scheduler",
		.bgw_flags = BGWORKER_SHMEM_ACCESS,
		.bgw_start_time = BgWorkerStart_RecoveryFinished,
		.bgw_restart_time = BGW_NEVER_RESTART,
		.bgw_library_name = LIBRARY,
		.bgw_function_name = "scheduler_main",
	};

	RegisterBackgroundWorker(&worker);
#if PG_VERSION_NUM >= 150000
	RegisterCustomRmgr(RM_EXPERIMENTAL_ID, &manager);
#endif
}
