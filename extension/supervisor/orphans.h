/*
 * orphans.h
 *		Ends the processes of a dead postmaster.
 */
#ifndef PG_REPLICA_ORPHANS_H
#define PG_REPLICA_ORPHANS_H

#pragma GCC visibility push(hidden)

extern void orphans_install_handler(void);
extern bool orphans_halt(uint64 wait_ms, int *count);
extern void orphans_remove(int halted);

#pragma GCC visibility pop

#endif
