/*
 * leftover_files.h
 *		Keeps replay from adopting files that a crash has left behind.
 */
#ifndef PG_REPLICA_LEFTOVER_FILES_H
#define PG_REPLICA_LEFTOVER_FILES_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_leftover_files(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_LEFTOVER_FILES_H */
