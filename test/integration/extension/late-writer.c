/*
 * A library that takes a transaction id in the middle of the commit, as some do that keep a log of their own transactions.
 * Loaded before pg_replica, it is called after it. Sessions with this application_name only.
 */
#include "postgres.h"

#include "access/xact.h"
#include "fmgr.h"
#include "replication/message.h"
#include "utils/guc.h"

PG_MODULE_MAGIC;

extern PGDLLEXPORT void _PG_init(void);

static void
transaction_callback(XactEvent event, void *arg)
{
	if (event == XACT_EVENT_PRE_COMMIT && application_name != NULL && strcmp(application_name, "late writer") == 0)
	{
		/* A transactional message takes an id and writes WAL, without which PostgreSQL would not wait for a standby. */
#if PG_VERSION_NUM >= 170000
		(void) LogLogicalMessage("late", "", 0, true, false);
#else
		(void) LogLogicalMessage("late", "", 0, true);
#endif
	}
}

void
_PG_init(void)
{
	RegisterXactCallback(transaction_callback, NULL);
}
