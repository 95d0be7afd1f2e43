/*
 * own_logins.h
 *		Keeps pg_replica's own logins from running users' code or waiting for a standby.
 */
#ifndef PG_REPLICA_OWN_LOGINS_H
#define PG_REPLICA_OWN_LOGINS_H

#pragma GCC visibility push(hidden)

extern void pg_replica_begin_own_login(void);
extern bool pg_replica_own_commit_is_local(void);
extern void pg_replica_install_own_logins(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_OWN_LOGINS_H */
