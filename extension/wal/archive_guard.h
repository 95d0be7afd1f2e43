/*
 * archive_guard.h
 *		Keeps the archiver from archiving a timeline that the cluster has not chosen.
 */
#ifndef PG_REPLICA_ARCHIVE_GUARD_H
#define PG_REPLICA_ARCHIVE_GUARD_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_archive_guard(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_ARCHIVE_GUARD_H */
