/*
 * Preloaded into a server under test (LD_PRELOAD): a child of the postmaster that has left the data directory and goes to sleep
 * stops itself instead. A test can then look at what it has done before its rest, however short that is.
 */
#define _GNU_SOURCE
#include <signal.h>
#include <string.h>
#include <sys/select.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

/* Of the process that was started as a program: pg_ctl sleeps in the root directory, too. */
static pid_t program_pid;

__attribute__((constructor)) static void
note_program(void)
{
	program_pid = getpid();
}

static void
stop_if_resting(void)
{
	char		directory[2];

	if (getpid() != program_pid && getcwd(directory, sizeof(directory)) != NULL && strcmp(directory, "/") == 0)
		raise(SIGSTOP);
}

/* pg_usleep() up to PostgreSQL 15 */
int
select(int count, fd_set *reading, fd_set *writing, fd_set *failed, struct timeval *timeout)
{
	struct timespec limit = {timeout ? timeout->tv_sec : 0, timeout ? timeout->tv_usec * 1000 : 0};

	stop_if_resting();
	return pselect(count, reading, writing, failed, timeout ? &limit : NULL, NULL);
}

/* and from 16 on */
int
nanosleep(const struct timespec *duration, struct timespec *left)
{
	stop_if_resting();
	return (int) syscall(SYS_nanosleep, duration, left);
}
