/*
 * orphans.h
 *		Ends the processes of a dead postmaster.
 */
#ifndef PG_REPLICA_ORPHANS_H
#define PG_REPLICA_ORPHANS_H

#pragma GCC visibility push(hidden)

typedef struct Orphans
{
	pid_t	   *pids;
	int			count;
} Orphans;

extern void orphans_install_handler(void);
extern bool orphans_halt(Orphans *backends, uint64 wait_ms);
extern void orphans_remove(const Orphans *backends);

#pragma GCC visibility pop

#endif
