/*
 * log_relay.c
 *		Keeps the supervisor from blocking on the server log.
 *
 * The supervisor extends the lease. If the log is on a stalled volume, or the logging collector's pipe is full, a single
 * ereport() would block it until the lease had expired. Its stderr is therefore replaced by a socket, from which a thread
 * copies each write to the real stderr. The socket preserves write boundaries, as the collector's protocol requires.
 * Messages are dropped once the socket's buffer is full.
 *
 * The thread has all signals blocked and calls only read() and write(). It must never call into PostgreSQL.
 */
#include "pg_replica.h"

#include <fcntl.h>
#include <pthread.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <time.h>
#include <unistd.h>

#include "storage/ipc.h"

/* How long a write waits for room in the socket before the message is dropped. */
#define SEND_TIMEOUT_US 10000
#define DRAIN_TIMEOUT_S 1

static int	real_stderr = -1;
static int	relay_fd = -1;
static pthread_t relay_thread;

static void *
relay_main(void *arg)
{
	static char message[256 * 1024];
	ssize_t		length;

	while ((length = read(relay_fd, message, sizeof(message))) > 0 || (length < 0 && errno == EINTR))
	{
		/* A failed write to the log cannot be reported anywhere. */
		if (length > 0 && write(real_stderr, message, length) < 0)
			continue;
	}
	return NULL;
}

/* Also runs after fork(), because the agent outlives the supervisor and its thread. */
static void
restore_stderr(void)
{
	(void) dup2(real_stderr, STDERR_FILENO);
}

static void
drain_at_exit(int code, Datum arg)
{
	struct timespec deadline;

	/* This closes the socket's write end, so the thread returns after the last message. */
	restore_stderr();
	clock_gettime(CLOCK_REALTIME, &deadline);
	deadline.tv_sec += DRAIN_TIMEOUT_S;
	(void) pthread_timedjoin_np(relay_thread, NULL, &deadline);
}

/* Returns false and sets errno on failure. */
static bool
start_thread(int read_fd)
{
	sigset_t	all;
	sigset_t	old;
	int			result;

	relay_fd = read_fd;
	sigfillset(&all);
	pthread_sigmask(SIG_SETMASK, &all, &old);
	result = pthread_create(&relay_thread, NULL, relay_main, NULL);
	pthread_sigmask(SIG_SETMASK, &old, NULL);
	errno = result;
	return result == 0;
}

void
pg_replica_start_log_relay(void)
{
	struct timeval timeout = {0, SEND_TIMEOUT_US};
	int			ends[2];

	if ((real_stderr = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1)) < 0 ||
		socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0 ||
		setsockopt(ends[1], SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)) != 0 ||
		(errno = pthread_atfork(NULL, NULL, restore_stderr)) != 0 ||
		!start_thread(ends[0]) ||
		dup2(ends[1], STDERR_FILENO) < 0)
	{
		ereport(WARNING,
				(errmsg("pg_replica: could not start the log relay: %m"),
				 errdetail("The lease will expire if writing to the server log blocks.")));
		return;
	}
	close(ends[1]);
	on_proc_exit(drain_at_exit, 0);
}
