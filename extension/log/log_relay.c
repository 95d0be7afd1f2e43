/*
 * log_relay.c
 *		Keeps the supervisor from blocking on the server log.
 *
 * The supervisor extends the lease. If the log is on a stalled volume, or the logging collector's pipe is full, a single
 * ereport() would block it until the lease had expired. Its stderr is therefore replaced by a socket, from which a child
 * process copies each write to the real stderr. The socket preserves write boundaries, as the collector's protocol
 * requires. Messages are dropped once the socket's buffer is full.
 */
#include "postgres.h"

#include <fcntl.h>
#include <signal.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/wait.h>
#include <unistd.h>

#include "storage/pg_shmem.h"
#include "utils/ps_status.h"

#include "log/log_relay.h"

/* How long a write waits for room in the socket before the message is dropped. */
#define SEND_TIMEOUT_US 10000

static int	real_stderr = -1;
static pid_t relay_pid = -1;

/* Ignores signals, and exits after the supervisor's last message. */
static void
relay_main(int fd)
{
	static char message[2 * 65536];
	sigset_t	all;
	ssize_t		length;

	sigfillset(&all);
	sigprocmask(SIG_SETMASK, &all, NULL);
	init_ps_display("pg_replica log relay");
	/* While blocked, this process must not look like a leftover backend to the next server start. */
	PGSharedMemoryDetach();
	if (chdir("/") != 0)
		_exit(0);

	while ((length = read(fd, message, sizeof(message))) > 0)
	{
		/* A failed write to the log cannot be reported anywhere. */
		ssize_t		written pg_attribute_unused() = write(STDERR_FILENO, message, length);
	}
	_exit(0);
}

/* Call before unblocking signals and before starting the agent, whose socket the relay must not inherit. */
void
pg_replica_start_log_relay(void)
{
	struct timeval timeout = {0, SEND_TIMEOUT_US};
	int			ends[2];

	if ((real_stderr = fcntl(STDERR_FILENO, F_DUPFD_CLOEXEC, STDERR_FILENO + 1)) < 0 ||
		socketpair(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0, ends) != 0 ||
		setsockopt(ends[1], SOL_SOCKET, SO_SNDTIMEO, &timeout, sizeof(timeout)) != 0 ||
		(relay_pid = fork()) < 0)
	{
		ereport(WARNING,
				(errmsg("pg_replica: could not start the log relay: %m"),
				 errdetail("The lease will expire if writing to the server log blocks.")));
		return;
	}
	if (relay_pid == 0)
	{
		close(ends[1]);
		relay_main(ends[0]);
	}
	(void) dup2(ends[1], STDERR_FILENO);
	close(ends[0]);
	close(ends[1]);
}

/* Makes the calling process write to the log directly. Async-signal-safe. */
void
pg_replica_bypass_log_relay(void)
{
	if (relay_pid > 0)
		(void) dup2(real_stderr, STDERR_FILENO);
}

/* Call after SIGCHLD, so that logging continues if the relay was killed. */
void
pg_replica_reap_log_relay(void)
{
	if (relay_pid < 0 || waitpid(relay_pid, NULL, WNOHANG) != relay_pid)
		return;
	pg_replica_bypass_log_relay();
	relay_pid = -1;
	ereport(WARNING,
			(errmsg("pg_replica: the log relay exited unexpectedly"),
			 errdetail("The lease will expire if writing to the server log blocks.")));
}
