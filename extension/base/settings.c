/*
 * settings.c
 *		The values of the settings that the fence reads. guc.c defines and checks all settings.
 */
#include "postgres.h"

#include "miscadmin.h"
#include "utils/guc.h"
#include "utils/guc_tables.h"

#include "base/settings.h"

bool		pg_replica_enabled = true;
int			pg_replica_synchronous = SYNCHRONOUS_QUORUM;
bool		pg_replica_honor_synchronous_commit = false;
char	   *pg_replica_replication_user = NULL;
char	   *pg_replica_state_dir = NULL;
int			pg_replica_lease_wait_ms = 10000;
int			pg_replica_connection_wait_ms = 1000;
char	   *pg_replica_marker_key = NULL;
int			pg_replica_required_standbys = -1;

char *
pg_replica_state_directory(void)
{
	if (pg_replica_state_dir == NULL || pg_replica_state_dir[0] == '\0')
		return psprintf("%s/pg_replica", DataDir);
	if (pg_replica_state_dir[0] == '/')
		return pstrdup(pg_replica_state_dir);
	return psprintf("%s/%s", DataDir, pg_replica_state_dir);
}

struct config_generic *
pg_replica_find_setting(const char *name)
{
#if PG_VERSION_NUM >= 160000
	return find_option(name, false, true, LOG);
#else
	struct config_generic **all = get_guc_variables();

	for (int i = 0; i < GetNumConfigOptions(); i++)
		if (pg_strcasecmp(all[i]->name, name) == 0)
			return all[i];
	return NULL;
#endif
}
