/*
 * settings.h
 *		The values of the settings that the fence reads. guc.c defines and checks all settings.
 */
#ifndef PG_REPLICA_SETTINGS_H
#define PG_REPLICA_SETTINGS_H

#pragma GCC visibility push(hidden)

#define SYNCHRONOUS_ASYNC 0
#define SYNCHRONOUS_QUORUM 1

extern bool pg_replica_enabled;
extern int	pg_replica_synchronous;
extern bool pg_replica_honor_synchronous_commit;
extern char *pg_replica_replication_user;
extern char *pg_replica_state_dir;
extern int	pg_replica_lease_wait_ms;
extern int	pg_replica_connection_wait_ms;
extern char *pg_replica_marker_key;
extern int	pg_replica_required_standbys;

/* The state directory as an absolute path (palloc'd). */
extern char *pg_replica_state_directory(void);

/* Finds a setting of PostgreSQL or an extension. Returns NULL if there is none. */
extern struct config_generic *pg_replica_find_setting(const char *name);

/* The fields of a setting that depend on its type, such as bool or string. On 19, a cast would compile but be wrong. */
#if PG_VERSION_NUM >= 190000
#define TYPED_SETTING(type, setting) (&(setting)->_##type)
#else
#define TYPED_SETTING(type, setting) ((struct config_##type *) (setting))
#endif

#pragma GCC visibility pop

#endif							/* PG_REPLICA_SETTINGS_H */
