/*
 * hooks.h
 *		Installs the hooks of every module, and decides the order in which they run.
 */
#ifndef PG_REPLICA_HOOKS_H
#define PG_REPLICA_HOOKS_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_hooks(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_HOOKS_H */
