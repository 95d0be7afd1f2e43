/*
 * config_files.h
 *		Reads the configuration files and edits postgresql.auto.conf, without a database connection.
 */
#ifndef PG_REPLICA_CONFIG_FILES_H
#define PG_REPLICA_CONFIG_FILES_H

#include "lib/stringinfo.h"
#include "nodes/pg_list.h"

#pragma GCC visibility push(hidden)

extern char *pg_replica_read_file(const char *path, size_t *length);
extern void pg_replica_edit_auto_conf(List *changes);
extern void pg_replica_append_file_settings(StringInfo json);
extern void pg_replica_append_loaded_settings(StringInfo json);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_CONFIG_FILES_H */
