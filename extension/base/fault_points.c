/*
 * fault_points.c
 *		Holds a process at a named point until a test releases it. Compiled into the fault-injection build only.
 *
 * A point can be reached after a commit is final, so nothing here may throw, allocate, take a lock or handle an interrupt.
 */
#include "postgres.h"

#include <unistd.h>

#include "miscadmin.h"
#include "pgstat.h"
#include "utils/guc.h"
#if PG_VERSION_NUM >= 140000
#include "utils/wait_event.h"
#endif

#include "base/fault_points.h"
#include "base/settings.h"

#ifndef PG_REPLICA_FAULT_INJECTION
#error "fault_points.c belongs to the fault-injection build: make FAULT_INJECTION=1"
#endif

#define POLL_INTERVAL_US 1000

static char directory[MAXPGPATH] = "";

/* Runs in the postmaster, so every process inherits the path. */
void
pg_replica_install_fault_points(void)
{
	snprintf(directory, sizeof(directory), "%s/fault_points", pg_replica_state_directory());
	ereport(LOG,
			(errmsg("pg_replica: this is the fault-injection build, for tests only")));
}

static bool
is_held(const char *name)
{
	char		path[MAXPGPATH];

	snprintf(path, sizeof(path), "%s/%s", directory, name);
	if (access(path, F_OK) == 0)
		return true;
	snprintf(path, sizeof(path), "%s/%s.%d", directory, name, MyProcPid);
	return access(path, F_OK) == 0;
}

void
pg_replica_fault_point(const char *name)
{
	char		shown[NAMEDATALEN];
	int			saved_errno = errno;

	if (directory[0] != '\0' && is_held(name))
	{
		snprintf(shown, sizeof(shown), "held at %s", name);
		pgstat_report_appname(shown);
		pgstat_report_wait_start(PG_WAIT_EXTENSION);
		while (is_held(name))
			pg_usleep(POLL_INTERVAL_US);
		pgstat_report_wait_end();
		pgstat_report_appname(application_name ? application_name : "");
	}
	errno = saved_errno;
}
