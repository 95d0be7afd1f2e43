/*
 * kept_settings.h
 *		The settings that PgBouncer restores for each client of a pooled session.
 */
#ifndef PG_REPLICA_KEPT_SETTINGS_H
#define PG_REPLICA_KEPT_SETTINGS_H

#include "nodes/parsenodes.h"
#include "utils/guc_tables.h"

#pragma GCC visibility push(hidden)

extern void pg_replica_keep_settings(List *names);
extern bool pg_replica_is_kept(const struct config_generic *setting);
extern bool pg_replica_can_restore(struct config_generic *setting, union config_var_val value);
extern bool pg_replica_restores_default(const VariableSetStmt *statement, const char *query);
extern void pg_replica_check_reset(const char *name);
extern void pg_replica_report_settings(void);
extern union config_var_val pg_replica_setting_value(struct config_generic *setting, bool wants_default);
extern bool pg_replica_is_same_value(const struct config_generic *setting, union config_var_val a, union config_var_val b);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_KEPT_SETTINGS_H */
