/*
 * walsenders.h
 *		Makes a member's walsender wait until a new primary has created its slot.
 */
#ifndef PG_REPLICA_WALSENDERS_H
#define PG_REPLICA_WALSENDERS_H

#pragma GCC visibility push(hidden)

extern void pg_replica_install_walsenders(void);

#pragma GCC visibility pop

#endif							/* PG_REPLICA_WALSENDERS_H */
