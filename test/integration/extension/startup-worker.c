/*
 * A background worker that keeps writing once recovery ends. Like many real workers, it does not exit from its SIGTERM handler.
 */
#include "postgres.h"

#include <signal.h>

#include "access/xact.h"
#include "executor/spi.h"
#include "postmaster/bgworker.h"
#include "utils/snapmgr.h"

PG_MODULE_MAGIC;

extern PGDLLEXPORT void _PG_init(void);
extern PGDLLEXPORT void startup_worker_main(Datum arg);

void
startup_worker_main(Datum arg)
{
	pqsignal(SIGTERM, SIG_IGN);
	BackgroundWorkerUnblockSignals();
	BackgroundWorkerInitializeConnection("postgres", NULL, 0);
	for (;;)
	{
		StartTransactionCommand();
		SPI_connect();
		PushActiveSnapshot(GetTransactionSnapshot());
		SPI_execute("CREATE TABLE IF NOT EXISTS written_by_worker (); INSERT INTO written_by_worker DEFAULT VALUES", false, 0);
		SPI_finish();
		PopActiveSnapshot();
		CommitTransactionCommand();
		pg_usleep(50000);
	}
}

void
_PG_init(void)
{
	BackgroundWorker worker = {
		.bgw_name = "startup worker",
		.bgw_flags = BGWORKER_SHMEM_ACCESS | BGWORKER_BACKEND_DATABASE_CONNECTION,
		.bgw_start_time = BgWorkerStart_RecoveryFinished,
		.bgw_restart_time = BGW_NEVER_RESTART,
		.bgw_library_name = "startup-worker",
		.bgw_function_name = "startup_worker_main",
	};

	RegisterBackgroundWorker(&worker);
}
